"""What a listing of the latest objects does not show: tags, buckets, their settings, versions and uploads."""

import json
import uuid
from contextlib import closing

import boto3
import pytest

import crosswind
from crosswind.applications.stores import Stores, s3, stores_of
from tests.applications.stores.test_more_stores import server

pytestmark = [pytest.mark.slow, pytest.mark.systems]
KEY = "bills/ä +1.pdf"


@pytest.fixture(scope="module")
def app():
    with crosswind.start(files=server("s3")) as app:
        yield app


@pytest.fixture
def client(app):
    url = f"http://{app.address('files', direct=True)}"
    with closing(boto3.Session("minioadmin", "minioadmin").client("s3", endpoint_url=url)) as client:
        yield client


@pytest.fixture
def bucket(client):
    name = uuid.uuid4().hex
    client.create_bucket(Bucket=name)
    client.put_object(Bucket=name, Key=KEY, Body=b"5", Tagging="state=open")
    return name


def set_state(client, bucket, state):
    client.put_object_tagging(Bucket=bucket, Key=KEY, Tagging={"TagSet": [{"Key": "state", "Value": state}]})


def tags_of(changes):
    return [(change.old.get("Tagging"), change.new.get("Tagging")) for change in changes]


def keep_versions(client, bucket):
    client.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})


def publish(client, bucket):
    actions = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"]
    rule = {"Effect": "Allow", "Principal": "*", "Action": actions, "Resource": f"arn:aws:s3:::{bucket}/*"}
    client.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [rule]}))


def test_tags_are_read_and_reset(app, client, bucket):
    with Stores(stores_of(app)) as stores:
        set_state(client, bucket, "paid")
        assert tags_of(stores.read()) == [("state=open", "state=paid")]

        client.delete_object_tagging(Bucket=bucket, Key=KEY)
        assert tags_of(stores.read()) == [("state=open", None)]

        stores.reset()
        assert client.get_object_tagging(Bucket=bucket, Key=KEY)["TagSet"][0]["Value"] == "open"
        assert not stores.verify()
        assert not stores.gaps


def test_tags_that_the_server_does_not_list_are_found_by_the_check(app, client, bucket, monkeypatch):
    monkeypatch.setattr(s3, "_ask_for_tags", lambda **_: None)
    with Stores(stores_of(app)) as stores:
        set_state(client, bucket, "paid")
        assert stores.verify(will_repeat=True) == [f"files:{bucket}"]

        set_state(client, bucket, "void")
        assert tags_of(stores.read()) == [("state=open", "state=void")]


@pytest.mark.parametrize(
    ("change", "gap"),
    [
        (lambda client, bucket: client.create_bucket(Bucket=f"{bucket}-2"), "has created a bucket"),
        (lambda client, bucket: client.create_multipart_upload(Bucket=bucket, Key="a"), "multipart uploads"),
        (keep_versions, "changed the versioning"),
        (publish, "changed the policy"),
    ],
)
def test_a_change_that_is_no_row_is_a_gap(change, gap, app, client, bucket):
    with Stores(stores_of(app)) as stores:
        change(client, bucket)
        stores.reset()
        stores.verify()
        [found] = stores.gaps
        assert gap in found


def test_versions_are_a_gap_only_once_they_change(app, client, bucket):
    keep_versions(client, bucket)
    publish(client, bucket)
    client.create_multipart_upload(Bucket=bucket, Key="old")
    with Stores(stores_of(app)) as stores:
        stores.reset()
        stores.verify()
        assert not stores.gaps

        client.put_object(Bucket=bucket, Key=KEY, Body=b"5", Tagging="state=open")
        stores.reset()
        [found] = stores.gaps
        assert f"`files:{bucket}` keeps versions" in found


def test_a_finished_multipart_upload_is_a_row(app, client, bucket):
    with Stores(stores_of(app)) as stores:
        upload = {"Bucket": bucket, "Key": "film"}
        upload["UploadId"] = client.create_multipart_upload(**upload)["UploadId"]
        etag = client.upload_part(**upload, PartNumber=1, Body=b"a")["ETag"]
        stores.read()
        client.complete_multipart_upload(
            **upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]}
        )
        assert [change.key for change in stores.read()] == ["film"]

        stores.reset()
        assert not stores.gaps
