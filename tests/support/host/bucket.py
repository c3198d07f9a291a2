"""A bucket of an S3-compatible service, and the settings that make a node use it."""

import os


class Bucket:
    count = 0

    def __init__(self, service, directory):
        Bucket.count += 1
        self.service = service
        self.bucket = f"bucket-{os.getpid()}-{Bucket.count}"
        self.key = directory / "key"
        self.write_key(service.secret)
        service.create_bucket(self.bucket)
        self.setting = (f"media.store=s3://{self.bucket}/q?key={self.key}&allow_private=yes"
                        f"&server=http://{service.address}&part_mib=5&timeout_s=1")

    def write_key(self, secret):
        self.key.touch(0o600)
        self.key.write_text(f"[default]\naws_access_key_id = {self.service.key_id}\n"
                            f"aws_secret_access_key = {secret}\n")
