/* Signs a CloudFront URL with the AWS SDK and prints it. Then sends the cache policy in the file
 * POLICY to ENDPOINT with the SDK's CloudFront client.
 *
 * usage: node cloudfront.mjs URL KEY_ID KEY_FILE SECONDS POLICY ENDPOINT */
import { readFileSync } from "node:fs";
import { getSignedUrl } from "@aws-sdk/cloudfront-signer";
import { CloudFrontClient, CreateCachePolicyCommand } from "@aws-sdk/client-cloudfront";

const [url, keyPairId, key, seconds, policy, endpoint] = process.argv.slice(2);
console.log(getSignedUrl({
	url, keyPairId, privateKey: readFileSync(key),
	dateLessThan: new Date(seconds * 1000), algorithm: "SHA256",
}));
const client = new CloudFrontClient({ endpoint, region: "us-east-1", maxAttempts: 1,
	credentials: { accessKeyId: "id", secretAccessKey: "secret" } });
const CachePolicyConfig = JSON.parse(readFileSync(policy));
await client.send(new CreateCachePolicyCommand({ CachePolicyConfig }));
