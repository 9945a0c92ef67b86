"""Backups in an S3 bucket, by the package boto3.

Region, credentials and, for other servers than Amazon's, AWS_ENDPOINT_URL come from where boto3 looks for them: the
environment, ~/.aws, or the machine's role.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlsplit

from flaredb.backup.manifest import CHUNKS
from flaredb.backup.storage import FileMissing, StorageError, retried
from flaredb.model.errors import ConfigError

CONNECTIONS_MAX = 16
REUSE_S_MAX = 7 * 86_400
"""Older objects are written again, because not every server tells that a lifecycle rule will delete them."""

REUSE_EXPIRING_S_MAX = 3_600
"""The same for objects that the server says it will delete."""


class S3Storage:
    """Objects below a prefix of a bucket."""

    finds_damage = True

    def __init__(self, client: Any, bucket: str, prefix: str) -> None:
        self._client = client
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
        retries = {"max_attempts": 7, "mode": "standard"}
        try:
            client = boto3.client("s3", config=Config(retries=retries, max_pool_connections=CONNECTIONS_MAX))
        except (BotoCoreError, ValueError) as error:
            raise ConfigError(f"{url}: {error}") from error
        return cls(client, place.netloc, place.path)

    def put(self, name: str, data: bytes) -> None:
        self._call("put_object", name, Body=data)

    def get(self, name: str) -> bytes:
        from botocore.exceptions import BotoCoreError
        from urllib3.exceptions import HTTPError

        try:  # botocore repeats requests, but not the reading of a response's body
            data: bytes = retried(
                lambda: self._call("get_object", name)["Body"].read(),
                lambda error: isinstance(error, BotoCoreError | HTTPError),
            )
        except (BotoCoreError, HTTPError) as error:
            raise StorageError(f"s3://{self._bucket}/{self._prefix}{name} broke off: {error}") from error
        return data

    def names(self, prefix: str) -> Iterator[str]:
        from botocore.exceptions import BotoCoreError, ClientError

        pages = self._client.get_paginator("list_objects_v2")
        try:
            for page in pages.paginate(Bucket=self._bucket, Prefix=self._prefix + prefix):
                if page.get("IsTruncated") and not page.get("NextContinuationToken"):
                    raise StorageError(f"s3://{self._bucket}/{self._prefix}{prefix} cannot be listed to its end")
                for item in page.get("Contents", ()):
                    name = item["Key"].removeprefix(self._prefix)
                    if "LastModified" in item and name.startswith(CHUNKS):
                        self._written_s[name] = item["LastModified"].timestamp()
                    yield name
        except (BotoCoreError, ClientError) as error:
            raise StorageError(f"s3://{self._bucket}/{self._prefix}{prefix} cannot be listed: {error}") from error

    def delete(self, name: str) -> None:
        self._call("delete_object", name)

    def renew(self, name: str) -> bool:
        age_s = time.time() - self._written_s.get(name, time.time())
        if age_s <= REUSE_EXPIRING_S_MAX:
            return True
        return age_s <= REUSE_S_MAX and "Expiration" not in self._call("head_object", name)

    def _call(self, operation: str, name: str, **arguments: Any) -> Any:
        from botocore.exceptions import BotoCoreError, ClientError

        key = self._prefix + name
        try:
            return getattr(self._client, operation)(Bucket=self._bucket, Key=key, **arguments)
        except (BotoCoreError, ClientError) as error:
            code = error.response.get("Error", {}).get("Code") if isinstance(error, ClientError) else ""
            kind = FileMissing if code in ("NoSuchKey", "404") else StorageError
            raise kind(f"s3://{self._bucket}/{key}: {error}") from error
