"""Downloads the bucket `music` from the endpoint in its argument into the current folder."""

import sys
from pathlib import Path

import boto3

keys = {"aws_access_key_id": "key", "aws_secret_access_key": "secret"}
s3 = boto3.client("s3", endpoint_url=sys.argv[1], region_name="us-east-1", **keys)
for entry in s3.list_objects_v2(Bucket="music")["Contents"]:
    path = Path(entry["Key"])
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(s3.get_object(Bucket="music", Key=entry["Key"])["Body"].read())
