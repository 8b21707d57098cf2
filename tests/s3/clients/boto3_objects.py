"""Tests boto3, which sends checksums in headers over HTTP, and in the trailer of a chunked body over HTTPS."""

import hashlib
import io
import os
import ssl
import urllib.request

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

# Retries would hide errors.
s3 = boto3.client("s3", config=Config(retries={"total_max_attempts": 1}))
bucket = os.environ["BUCKET"]
small, large = os.urandom(100_000), os.urandom(20_000_000)


def at(key):
    return {"Bucket": bucket, "Key": key}


def read(key, **options):
    return s3.get_object(**at(key), **options)["Body"].read()


def fails(code, call, *args, **options):
    try:
        call(*args, **options)
    except ClientError as error:
        assert error.response["Error"]["Code"] == code, error
    else:
        raise AssertionError(f"expected {code}")


def objects():
    for body in b"", small:
        s3.put_object(**at("object"), Body=body, ContentType="text/csv", Metadata={"color": "blue"})
        assert read("object") == body
        head = s3.head_object(**at("object"))
        assert head["ETag"] == f'"{hashlib.md5(body).hexdigest()}"', head
        assert (head["ContentLength"], head["ContentType"], head["Metadata"]) == (len(body), "text/csv", {"color": "blue"}), head
        assert not head.get("ContentEncoding"), head
    assert read("object", Range="bytes=10-19") == small[10:20]
    assert read("object", Range="bytes=-7") == small[-7:]
    fails("InvalidRange", read, "object", Range=f"bytes={len(small)}-")
    fails("NoSuchKey", read, "missing")


def conditions():
    etag = s3.put_object(**at("lock"), Body=b"first", IfNoneMatch="*")["ETag"]
    fails("304", read, "lock", IfNoneMatch=etag)
    fails("PreconditionFailed", s3.put_object, **at("lock"), Body=b"second", IfNoneMatch="*")
    s3.put_object(**at("lock"), Body=b"third", IfMatch=etag)
    fails("PreconditionFailed", s3.put_object, **at("lock"), Body=b"fourth", IfMatch=etag)
    assert read("lock") == b"third"


def checksums():
    for algorithm in "CRC32", "CRC32C", "CRC64NVME", "SHA1", "SHA256":
        stored = s3.put_object(**at("summed"), Body=small, ChecksumAlgorithm=algorithm)
        fetched = s3.get_object(**at("summed"), ChecksumMode="ENABLED")
        # boto3 verifies the checksum while it reads.
        assert fetched["Body"].read() == small
        assert fetched[f"Checksum{algorithm}"] == stored[f"Checksum{algorithm}"]
    fails("BadDigest", s3.put_object, **at("summed"), Body=b"damaged", ContentMD5="A" * 22 + "==")
    assert read("summed") == small


def multipart():
    s3.upload_fileobj(io.BytesIO(large), bucket, "large")
    digests = b"".join(hashlib.md5(large[start : start + (8 << 20)]).digest() for start in range(0, len(large), 8 << 20))
    assert s3.head_object(**at("large"))["ETag"] == f'"{hashlib.md5(digests).hexdigest()}-3"'
    assert read("large") == large
    s3.copy(at("large"), bucket, "copy")
    s3.download_fileobj(bucket, "copy", back := io.BytesIO())
    assert back.getvalue() == large
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)


def listings():
    keys = sorted(f"list/{name}" for name in ["a/b", "a-b", "a+", "a b", "a%2F", "a:b", "aé", "ab", "z", "é"])
    for key in keys:
        s3.put_object(**at(key))
    for operation, field in ("list_objects", "Contents"), ("list_objects_v2", "Contents"), ("list_object_versions", "Versions"):
        pages = s3.get_paginator(operation).paginate(Bucket=bucket, Prefix="list/", PaginationConfig={"PageSize": 3})
        found = [entry["Key"] for page in pages for entry in page.get(field, [])]
        assert found == keys, (operation, found)


def presigned_urls():
    context = ssl.create_default_context(cafile=os.environ.get("AWS_CA_BUNDLE"))
    for client in s3, boto3.client("s3", config=Config(signature_version="s3v4")):
        body = os.urandom(1000)
        url = client.generate_presigned_url("put_object", at("signed é+") | {"ContentType": "text/plain"})
        urllib.request.urlopen(urllib.request.Request(url, body, {"Content-Type": "text/plain"}, method="PUT"), context=context)
        assert urllib.request.urlopen(client.generate_presigned_url("get_object", at("signed é+")), context=context).read() == body


def deletion():
    fails("BucketNotEmpty", s3.delete_bucket, Bucket=bucket)
    boto3.resource("s3").Bucket(bucket).object_versions.delete()
    s3.delete_bucket(Bucket=bucket)
    fails("NoSuchBucket", read, "object")


for case in objects, conditions, checksums, multipart, listings, presigned_urls, deletion:
    case()
