// Runs test_client.wasm twice on one temporary directory. The first instance exits without closing
// its database, so the second must recover the write-ahead log.
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { WASI } from "node:wasi";

const module = await WebAssembly.compile(fs.readFileSync(process.argv[2]));
const directory = fs.mkdtempSync(path.join(os.tmpdir(), "quipu-wasm-"));
try {
  for (const phase of ["write", "read"]) {
    const wasi = new WASI({
      version: "preview1",
      args: ["test_client", phase],
      preopens: { "/data": directory },
      returnOnExit: true,
    });
    const imports = { wasi_snapshot_preview1: wasi.wasiImport };
    const status = wasi.start(await WebAssembly.instantiate(module, imports));
    if (status) throw new Error(`the ${phase} phase exited with status ${status}`);
    console.log(`wasm: ${phase} phase passed`);
  }
} finally {
  fs.rmSync(directory, { recursive: true });
}
