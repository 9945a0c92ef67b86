"""Backups in an S3 bucket, by the package boto3.

Region, credentials and, for other servers than Amazon's, AWS_ENDPOINT_URL come from where boto3 looks for them: the
environment, ~/.aws, or the machine's role.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any
from urllib.parse import urlsplit

from flaredb.backup.manifest import CHUNKS, FileArchived
from flaredb.backup.storage import FileMissing, StorageError, retried
from flaredb.model.errors import ConfigError
from flaredb.txn.times import upload_ms

CONNECTIONS_MAX = 16
ATTEMPTS = ((3.0, 1), (10.0, 1), (60.0, 6))
"""How long a connection may be silent, and how often a request is tried so. Growing times serve a slow server too."""

REUSE_S_MAX = 7 * 86_400
"""Older objects are written again, because not every server tells that a lifecycle rule will delete them."""

REUSE_EXPIRING_S_MAX = 3_600
"""The same for objects that the server says it will delete."""


class S3Storage:
    """Objects below a prefix of a bucket."""

    def __init__(self, clients: Sequence[Any], bucket: str, prefix: str) -> None:
        """A request that fails is repeated with the next of ``clients``."""
        self._clients = clients
        self._bucket = bucket
        self._prefix = f"{prefix.strip('/')}/" if prefix.strip("/") else ""
        self._written_s: dict[str, float] = {}
        """When the listed chunks were written."""

    @classmethod
    def open(cls, url: str) -> S3Storage:
        """The storage at s3://BUCKET/PREFIX. Errors: ConfigError for another form, or if boto3 is missing."""
        place = urlsplit(url)
        if place.scheme != "s3" or not place.netloc or place.query or place.fragment:
            raise ConfigError(f"{url} is not a backup location: write s3://BUCKET/PREFIX")
        try:
            import boto3
            from botocore.config import Config
            from botocore.exceptions import BotoCoreError
        except ImportError as error:
            raise ConfigError("backups to S3 need boto3: pip install boto3") from error
        configs = (
            Config(
                connect_timeout=silent_s,
                read_timeout=silent_s,
                retries={"total_max_attempts": count, "mode": "standard"},
                max_pool_connections=CONNECTIONS_MAX,
            )
            for silent_s, count in ATTEMPTS
        )
        try:
            clients = [boto3.client("s3", config=config) for config in configs]
        except (BotoCoreError, ValueError) as error:
            raise ConfigError(f"{url}: {error}") from error
        return cls(clients, place.netloc, place.path)

    def put(self, name: str, data: bytes) -> None:
        # The kernel takes megabytes at once, and the connection looks silent until it has sent them.
        too_short = sum(1_000 * silent_s < upload_ms(len(data)) for silent_s, _ in ATTEMPTS)
        self._call("put_object", name, min(too_short, len(self._clients) - 1), Body=data)

    def put_if_absent(self, name: str, data: bytes) -> None:
        from botocore.exceptions import ClientError, ParamValidationError

        key = self._prefix + name

        def send(client: Any) -> None:
            put = partial(client.put_object, Bucket=self._bucket, Key=key, Body=data)
            try:
                put(IfNoneMatch="*")
            except ParamValidationError:  # an old boto3
                put()
            except ClientError as error:
                if _code_of(error) == "NotImplemented":
                    put()
                elif _code_of(error) != "PreconditionFailed":
                    raise

        self._request(key, send)

    def is_mounted(self) -> bool:
        return True

    def get(self, name: str) -> bytes:
        key = self._prefix + name
        data: bytes = self._request(key, lambda client: client.get_object(Bucket=self._bucket, Key=key)["Body"].read())
        return data

    def names(self, prefix: str) -> Iterator[str]:
        asked = {"Bucket": self._bucket, "Prefix": self._prefix + prefix}
        failure = f"{self._prefix}{prefix} cannot be listed"
        while True:
            page = self._request(failure, lambda client: client.list_objects_v2(**asked), StorageError)
            for item in page.get("Contents", ()):
                name = item["Key"].removeprefix(self._prefix)
                if "LastModified" in item and name.startswith(CHUNKS):
                    self._written_s[name] = item["LastModified"].timestamp()
                yield name
            if page.get("IsTruncated") is False:  # a gateway may answer with an empty page
                return
            if page.get("NextContinuationToken") in (None, "", asked.get("ContinuationToken")):
                raise StorageError(f"s3://{self._bucket}/{failure} to its end")
            asked["ContinuationToken"] = page["NextContinuationToken"]

    def delete(self, name: str) -> None:
        self._call("delete_object", name)

    def renew(self, name: str) -> bool:
        age_s = time.time() - self._written_s.get(name, time.time())
        if age_s <= REUSE_EXPIRING_S_MAX:
            return True
        return age_s <= REUSE_S_MAX and "Expiration" not in self._call("head_object", name)

    def _call(self, operation: str, name: str, first: int = 0, **arguments: Any) -> Any:
        key = self._prefix + name
        return self._request(
            key, lambda client: getattr(client, operation)(Bucket=self._bucket, Key=key, **arguments), first=first
        )

    def _request(
        self, subject: str, send: Callable[[Any], Any], missing: type[StorageError] = FileMissing, first: int = 0
    ) -> Any:
        from botocore.exceptions import BotoCoreError, ClientError, IncompleteReadError, ResponseStreamingError
        from botocore.parsers import ResponseParserError
        from urllib3.exceptions import HTTPError

        def broke_off(error: Exception) -> bool:
            """botocore repeats requests, but not the reading of a response's body."""
            return isinstance(error, IncompleteReadError | ResponseStreamingError | HTTPError)

        for client in self._clients[first:]:
            try:
                return retried(partial(send, client), broke_off) if client is self._clients[-1] else send(client)
            except (BotoCoreError, ClientError, HTTPError, ResponseParserError) as error:
                code, text = _code_of(error), f"s3://{self._bucket}/{subject}"
                if code == "InvalidObjectState":
                    raise FileArchived(f"{text} is archived, and must be retrieved before it can be read") from error
                if code in ("NoSuchKey", "404"):
                    raise missing(f"{text}: {error}") from error
                if client is self._clients[-1]:
                    raise StorageError(f"{text}: {error}{_advice(error)}") from error
        raise AssertionError("the last client returns or raises")


def _code_of(error: Exception) -> str:
    return str((getattr(error, "response", None) or {}).get("Error", {}).get("Code", ""))


def _advice(error: Exception) -> str:
    signs = ("x-amz-checksum", "x-amz-sdk-checksum", "trailer", "aws-chunked", "sha256mismatch", "missingcontentlength")
    if "Object Lock" in str(error) or not any(sign in str(error).lower() for sign in signs):
        return ""
    return ". If this server lacks S3's newer checksums, set AWS_REQUEST_CHECKSUM_CALCULATION=when_required"
