/* Uploads a file with tus-js-client. The upload is aborted after the second chunk and resumed
 * by a new Upload object. Prints the URL and the offsets that the server acknowledged.
 *
 * usage: node tus.mjs ENDPOINT TOKEN DIGEST FILE CHUNK_SIZE */
import fs from "node:fs";
import { Upload } from "tus-js-client";

const [endpoint, token, digest, file, chunk] = process.argv.slice(2);
const data = fs.readFileSync(file);
const offsets = [];

function upload(url, stopAfter) {
	return new Promise((done, fail) => {
		const u = new Upload(data, {
			endpoint, uploadUrl: url, chunkSize: Number(chunk),
			retryDelays: [100, 300, 1000],
			headers: { Authorization: `Bearer ${token}` },
			metadata: { digest, filename: "x" },
			onError: fail,
			onSuccess: () => done(u.url),
			onChunkComplete: (size, accepted) => {
				offsets.push(accepted);
				if (offsets.length === stopAfter)
					u.abort().then(() => done(u.url), fail);
			},
		});
		u.start();
	});
}

const url = await upload(null, 2);
console.log(JSON.stringify({ url: await upload(url, 0), offsets }));
