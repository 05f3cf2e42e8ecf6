"""An object store's errors, and their translation from botocore's exceptions."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any


class StoreError(Exception):
    """The store refused the request and wrote nothing.
    Reasons are credentials, permissions, an invalid request, or another request for the same object."""


class NoSuchObject(StoreError):
    """The object or the bucket does not exist."""


class PreconditionFailed(StoreError):
    """The condition of a put did not hold, so nothing was written."""


class StoreUnavailable(StoreError):
    """The store did not answer completely in time. A put may or may not have taken effect."""


@contextmanager
def translated(doing: str) -> Iterator[None]:
    """Convert botocore exceptions into this module's exceptions. `doing` names the action, such as "get s3://b/key"."""
    # botocore and boto3 are imported late, because that takes a large part of a second.
    from botocore import exceptions as botocore

    try:
        yield
    except botocore.ClientError as error:
        raise _from_answer(doing, error.response) from error
    except (botocore.HTTPClientError, botocore.ConnectionError, botocore.IncompleteReadError) as error:
        raise StoreUnavailable(f"cannot {doing}: {error}") from error
    except botocore.BotoCoreError as error:  # no credentials, no region, invalid parameters
        raise StoreError(f"cannot {doing}: {error}") from error


def _from_answer(action: str, response: Mapping[str, Any]) -> StoreError:
    """Return the exception for an error response from the store. `response` comes from botocore's ClientError."""
    error = response.get("Error", {})
    metadata = response.get("ResponseMetadata", {})
    code = error.get("Code", "unknown")
    status = metadata.get("HTTPStatusCode", 0)
    message = f"cannot {action}: {code} {error.get('Message', '')}".rstrip()
    # A 404 may come from any server, so rely on the codes with which a store names what is missing.
    if code in ("NoSuchKey", "NoSuchBucket"):
        return NoSuchObject(message)
    if status == 412:
        return PreconditionFailed(message)

    # The following errors may be temporary, and they leave the outcome of the request unknown.
    # A status below 300 means that the error is inside a successful response, or that the response was unreadable.
    has_no_error_status = status < 300
    is_server_error = status >= 500
    if has_no_error_status or is_server_error or code in ("SlowDown", "RequestTimeout"):
        return StoreUnavailable(message)
    return StoreError(message)
