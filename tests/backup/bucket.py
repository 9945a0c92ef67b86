"""What S3Storage needs of a client of boto3, in memory, with lifecycle rules."""

import io

from botocore.exceptions import ClientError

from flaredb.backup.s3_storage import S3Storage


def refusal(code):
    return ClientError({"Error": {"Code": code}}, "request")


class Bucket:
    def __init__(self):
        self.objects = {}
        """The oldest first. None: it is archived."""
        self.has_conditions = True
        self.storage = S3Storage([self], "bucket", "")

    def put_object(self, **asked):
        if "IfNoneMatch" in asked and not self.has_conditions:
            raise refusal("NotImplemented")
        if "IfNoneMatch" in asked and asked["Key"] in self.objects:
            raise refusal("PreconditionFailed")
        self.delete_object(**asked)
        self.objects[asked["Key"]] = asked["Body"]

    def get_object(self, **asked):
        if (data := self.objects.get(asked["Key"])) is None:
            raise refusal("InvalidObjectState" if asked["Key"] in self.objects else "NoSuchKey")
        return {"Body": io.BytesIO(data)}

    def delete_object(self, **asked):
        self.objects.pop(asked["Key"], None)

    def list_objects_v2(self, **asked):
        keys = [{"Key": key} for key in sorted(self.objects) if key.startswith(asked["Prefix"])]
        return {"Contents": keys, "IsTruncated": False}

    def archive(self):
        self.objects = dict.fromkeys(self.objects)
