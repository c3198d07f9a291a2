// A client for tests/interop/e2ee_peer.c, which describes the request and response frames.
import { spawn } from 'node:child_process';

export const u8 = (value) => Uint8Array.of(value);

export function u32(value) {
  const out = Buffer.alloc(4);
  out.writeUInt32LE(value);
  return out;
}

export function u64(value) {
  const out = Buffer.alloc(8);
  out.writeBigUInt64LE(BigInt(value));
  return out;
}

/** Encodes a byte string as a varint length followed by the data. */
export function bytes(value = new Uint8Array(0)) {
  const length = [];
  for (let n = value.length; length.length === 0 || n > 0; n >>>= 7) {
    length.push(n & 0x7f | (n > 0x7f ? 0x80 : 0));
  }
  return Buffer.concat([Buffer.from(length), value]);
}

class ResponseReader {
  constructor(data) {
    this.data = data;
    this.offset = 0;
  }

  u8() {
    return this.data[this.offset++];
  }

  bytes() {
    let length = 0;
    let byte = 0x80;
    for (let shift = 0; byte > 0x7f; shift += 7) {
      byte = this.u8();
      length |= (byte & 0x7f) << shift;
    }
    return Uint8Array.from(this.data.subarray(this.offset, this.offset += length));
  }
}

export class Program {
  constructor(path) {
    this.process = spawn(path, [], { stdio: ['pipe', 'pipe', 'inherit'] });
    this.buffered = Buffer.alloc(0);
    this.waiting = null;
    this.process.stdout.on('data', (data) => {
      this.buffered = Buffer.concat([this.buffered, data]);
      const length = this.buffered.length < 4 ? Infinity : 4 + this.buffered.readUInt32LE(0);
      if (this.buffered.length < length) return;
      const frame = this.buffered.subarray(4, length);
      this.buffered = this.buffered.subarray(length);
      this.waiting.resolve(frame);
    });
    this.process.on('exit', (code, signal) => {
      this.waiting?.reject(new Error(`${path} exited: ${code ?? signal}`));
    });
  }

  /** Sends a request and returns the response. Throws a PeerError if the peer reports one. */
  async request(opcode, ...fields) {
    const payload = Buffer.concat([Buffer.from(opcode), ...fields]);
    const frame = await new Promise((res, reject) => {
      this.waiting = { resolve: res, reject };
      this.process.stdin.write(Buffer.concat([u32(payload.length), payload]));
    });
    this.waiting = null;
    const response = new ResponseReader(frame);
    if (response.u8() === 0) return response;
    const error = new Error(`${opcode}: ${Buffer.from(response.bytes())}`);
    throw Object.assign(error, { name: 'PeerError' });
  }

  end() {
    this.process.stdin.end();
  }
}
