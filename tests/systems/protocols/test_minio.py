"""A real MinIO, with boto3."""

import boto3
import pytest

import crosswind
from tests.systems.protocols.test_bugs_by_name import installed

pytestmark = [pytest.mark.slow, pytest.mark.systems]


class Stores:
    """Both servers want the same port on 127.0.0.1, as those of parallel tests do."""

    roles = {"store": crosswind.Minio(), "other": crosswind.Minio()}


def test_boto3_takes_its_own_write_for_a_conflict(monkeypatch):
    installed(crosswind.Minio(), "minio")
    monkeypatch.setenv("MINIO_ROOT_PASSWORD_FILE", "/dev/null/of the user's own server")
    keys = {"aws_access_key_id": "minioadmin", "aws_secret_access_key": "minioadmin"}
    with crosswind.start(Stores) as app:
        s3, other = (boto3.client("s3", endpoint_url=f"http://{app.address(it)}", **keys) for it in app.names)
        s3.create_bucket(Bucket="locks")
        with (
            app.fault("lose-reply", "client", "store", at="-> 200"),
            pytest.raises(s3.exceptions.ClientError, match="PreconditionFailed"),
        ):
            s3.put_object(Bucket="locks", Key="leader", Body=b"me", IfNoneMatch="*")
        assert s3.get_object(Bucket="locks", Key="leader")["Body"].read() == b"me"
        assert other.list_buckets()["Buckets"] == []
