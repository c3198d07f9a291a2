/* Reads an object that quipud stored, both with the AWS SDK and through a URL that quipud
 * presigned, and prints the digests and metadata as JSON.
 *
 * usage: node s3.mjs SERVER BUCKET KEY URL */
import { createHash } from "node:crypto";

const [endpoint, Bucket, Key, url] = process.argv.slice(2);
const sha256 = (bytes) => createHash("sha256").update(bytes).digest("hex");

/* Fetch the URL first, because it expires soon and the SDK is slow to load. */
const response = await fetch(url);
const fetched = response.ok && sha256(Buffer.from(await response.arrayBuffer()));
const { GetObjectCommand, ListObjectsV2Command, S3Client } = await import("@aws-sdk/client-s3");
const s3 = new S3Client({ endpoint, region: "us-east-1", forcePathStyle: true });
const object = await s3.send(new GetObjectCommand({ Bucket, Key }));
const list = await s3.send(new ListObjectsV2Command({ Bucket }));
console.log(JSON.stringify({
	fetched,
	got: sha256(await object.Body.transformToByteArray()),
	meta: object.Metadata.sha256,
	length: object.ContentLength,
	type: object.ContentType,
	keys: list.Contents.map((x) => x.Key).sort(),
}));
