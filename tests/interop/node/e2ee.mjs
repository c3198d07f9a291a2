// Runs random conversations between the JavaScript (tests/interop/e2ee) and C (e2ee_peer.c) encryption
// implementations, over a simulated network that loses, duplicates, reorders and forges messages.
//
// usage: node e2ee.mjs WEB PEER CONVERSATIONS SEED
//        WEB is tests/interop/e2ee with its packages installed, and PEER is the e2ee_peer executable.
//
// Every message that is not lost must decrypt exactly once, to the original bytes. Duplicates and
// forgeries must be rejected. Each seed determines one pair of devices and PER_SEED conversations
// between them. The counters are printed as JSON.
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { bytes, Program, u32, u64, u8 } from './program.mjs';

const [web, program, conversations, firstSeed] = process.argv.slice(2);
const load = (name) => import(pathToFileURL(join(resolve(web), name)));
const { decodePrekeys, encodeBundle } = await load('bundle.js');
const { bigEndian, same, utf8 } = await load('bytes.js');
const cbor = await load('cbor.js');
const envelope = await load('envelope.js');
const prekey = await load('prekey.js');
const { hkdf, signPair } = await load('primitives.js');
const session = await load('session.js');

const NOW = 1800000000000;
const PER_SEED = 25;
const MAX_CHAIN_LAG = 5; // a message is delayed by fewer ratchet chains than this
const MAX_SESSIONS = 5; // per conversation; well below the limit on archived sessions

const count = {
  conversations: 0, begunByC: 0, begunByJavaScript: 0, begunByBoth: 0, classic: 0, hybrid: 0,
  sessions: 0, sent: 0, lost: 0, read: 0, reordered: 0, duplicatesRejected: 0,
  forgeriesRejected: 0, heartbeats: 0, undecryptable: 0,
};

// ---- Seeded random numbers, for keys and for decisions

class Rng {
  constructor(seed) {
    this.key = utf8(`quipu ${seed}`);
    this.counter = 0;
    this.bytes = (n) => hkdf(this.key, bigEndian(this.counter++, 8), 'dice', n);
  }

  below(n) {
    return this.bytes(4).reduce((value, byte) => value * 256 + byte, 0) % n;
  }

  /** Returns true with probability 1/n. */
  oneIn(n) {
    return this.below(n) === 0;
  }
}

// ---- The two implementations, behind a common interface

const bits = (suites) => suites.reduce((all, suite) => all | 1 << suite, 0);

class CDevice {
  constructor(c, rng, suites) {
    Object.assign(this, { c, rng, suites, name: 'C', account: 2n ** 62n, device: 7 });
  }

  async start() {
    const { c, account, device, suites } = this;
    const seed = this.rng.below(2 ** 32);
    const generated = await c.request('I', u64(seed), u64(account), u32(device), u8(bits(suites)));
    this.ik = generated.bytes();
    this.published = decodePrekeys((await c.request('K')).bytes());
  }

  setPeer({ account, device, suites, ik }) {
    return this.c.request('P', u64(account), u32(device), u8(bits(suites)), bytes(ik));
  }

  begin(bundle) {
    return this.c.request('B', bytes(encodeBundle(bundle)));
  }

  async encrypt(content) {
    const response = await this.c.request('S', u8(content ? 0 : 1), bytes(content ?? undefined));
    return { kind: response.u8(), bytes: response.bytes(), body: response.bytes() };
  }

  async decrypt(key, body) {
    const response = await this.c.request('O', u8(key.kind), bytes(key.bytes), bytes(body));
    const [empty, heartbeat, content] = [response.u8(), response.u8(), response.bytes()];
    return { content: empty ? null : content, heartbeat: heartbeat === 1 };
  }

  caughtUp() {
    return this.c.request('C');
  }
}

class JsDevice {
  constructor(rng, suites) {
    Object.assign(this, { rng, suites, name: 'JavaScript', account: 5n, device: 1 });
  }

  start() {
    const { account, device, suites, rng } = this;
    this.own = { account, device, ik: signPair(rng.bytes), suites };
    this.ik = this.own.ik.publicKey;
    const generated = prekey.maintain(prekey.NO_PREKEYS, this.own, { oneTime: 0, kem: 0 }, NOW,
      rng.bytes);
    this.published = prekey.unpublished(generated, this.own);
    this.prekeys = prekey.markPublished(generated, generated.next - 1, NOW);
  }

  setPeer({ account, device, ik, suites }) {
    this.peer = { account, device, ik, suites };
    this.record = session.NO_SESSIONS;
  }

  begin(bundle) {
    this.record = session.begin(this.record, this.own, this.peer, bundle, NOW,
      this.rng.bytes);
  }

  /** Occasionally serializes and reloads the state, as if the client had restarted. */
  restart() {
    if (!this.rng.oneIn(16)) return;
    [this.record, this.prekeys] = cbor.decode(cbor.encode([this.record, this.prekeys]));
  }

  async encrypt(content) {
    this.restart();
    const { body, keys: [key] } = await envelope.encrypt(this.own,
      [{ peer: this.peer, record: this.record }], content, NOW, this.rng.bytes);
    this.record = key.record;
    return { kind: key.kind, bytes: key.bytes, body };
  }

  async decrypt(key, body) {
    this.restart();
    const result = await envelope.decrypt(this.own, this.prekeys, this.peer, this.record, key, body,
      NOW);
    this.record = result.record;
    this.prekeys = result.prekeys;
    return result;
  }

  caughtUp() {
    this.prekeys = prekey.deleteUsed(this.prekeys);
  }
}

/** Returns a prekey bundle as the server would. Occasionally it has no one-time prekeys. */
function claimBundle(source, suite, rng) {
  const none = suite === prekey.HYBRID && rng.oneIn(8);
  const pick = (kind) => source.published.find((key) => key.kind === kind) ?? null;
  const claim = (kind) => {
    const key = none ? null : pick(kind);
    source.published = source.published.filter((other) => other !== key);
    return key;
  };
  return {
    device: source.device, list: 1, ik: source.ik, spk: pick(suite), opk: claim(prekey.ONE_TIME),
    kem: suite === prekey.HYBRID
      ? claim(prekey.KEM_ONE_TIME) ?? pick(prekey.KEM_LAST) : null,
  };
}

// ---- One conversation

class Conversation {
  constructor(sides, rng) {
    Object.assign(this, { sides, rng, inFlight: [], sent: 0, sessions: 0 });
    this.chain = [0, 0]; // per side: an upper bound on the sending chains that it has started
    this.hasReceived = [true, true]; // per side: whether it has received since it last sent
    this.canSend = [false, false];
    this.latest = [-1, -1]; // per sender: the highest message number decrypted
  }

  async begin(side) {
    const [from, to] = [this.sides[side], this.sides[1 - side]];
    await from.begin(claimBundle(to, session.suiteOf(from, to), this.rng));
    this.canSend[side] = true;
    this.sessions++;
    count.sessions++;
  }

  /** Encrypts a message and puts it on the network, which may lose, duplicate or forge it. */
  async send(side, content) {
    const { rng, inFlight } = this;
    if (this.hasReceived[side]) this.chain[side]++;
    this.hasReceived[side] = false;
    const { body, ...key } = await this.sides[side].encrypt(content);
    const message = {
      from: side, chain: this.chain[side], number: this.sent++, content, read: false,
    };
    count.sent++;
    if (rng.oneIn(10)) {
      count.lost++;
      return;
    }
    inFlight.push({ message, key, body });
    if (rng.oneIn(12)) inFlight.push({ message, key, body });
    if (rng.oneIn(20)) inFlight.push({ message, ...this.forge(key, body), forged: true });
  }

  /** Flips one bit. For a key exchange the bit is in the body, because the handshake fields
   * are ignored once the session exists. */
  forge(key, body) {
    const flip = (source) => {
      const changed = source.slice();
      changed[this.rng.below(changed.length)] ^= 1 << this.rng.below(8);
      return changed;
    };
    return body.length > 0 && key.kind === session.EXCHANGE ? { key, body: flip(body) }
      : { key: { kind: session.MESSAGE, bytes: flip(key.bytes) }, body };
  }

  async deliver(packet) {
    const { message: { from, chain }, key, body } = packet;
    // First deliver any message whose keys would be discarded after this one.
    const older = ({ message }) => message.from === from && message.chain <= chain - MAX_CHAIN_LAG;
    for (let old; (old = this.inFlight.find(older));) await this.deliver(old);
    this.inFlight.splice(this.inFlight.indexOf(packet), 1);
    const to = 1 - from;
    let result;
    try {
      result = await this.sides[to].decrypt(key, body);
    } catch (e) {
      if (!['E2eeError', 'PeerError'].includes(e.name)) throw e;
      this.onRejected(packet, e);
      return;
    }
    this.onAccepted(packet, result.content);
    this.canSend[to] = this.hasReceived[to] = true;
    if (result.heartbeat) {
      count.heartbeats++;
      await this.send(to, null);
    }
  }

  onRejected({ message, forged }, error) {
    if (forged) {
      count.forgeriesRejected++;
    } else if (message.read) {
      count.duplicatesRejected++;
    } else {
      count.undecryptable++;
      const receiver = this.sides[1 - message.from].name;
      console.error(`${receiver} could not decrypt message ${message.number}: ${error.message}`);
    }
  }

  onAccepted({ message, forged }, content) {
    const { from, number, read } = message;
    if (forged) throw new Error(`a forgery of message ${number} was accepted`);
    if (read) throw new Error(`message ${number} was decrypted twice`);
    if (content && message.content ? !same(content, message.content)
      : content !== message.content) throw new Error(`message ${number} has the wrong content`);
    message.read = true;
    count.read++;
    if (number < this.latest[from]) count.reordered++;
    this.latest[from] = Math.max(number, this.latest[from]);
  }

  deliverAny() {
    return this.deliver(this.inFlight[this.rng.below(this.inFlight.length)]);
  }

  async run() {
    const { rng, sides } = this;
    let side = rng.below(2);
    await this.begin(side);
    const both = rng.oneIn(4);
    if (both) await this.begin(1 - side);
    count.conversations++;
    count[both ? 'begunByBoth' : `begunBy${sides[side].name}`]++;
    count[session.suiteOf(...sides) === 1 ? 'classic' : 'hybrid']++;
    // Occasionally one side sends a long run of messages.
    const long = rng.oneIn(50);
    for (let n = long ? 60 + rng.below(40) : 4 + rng.below(20); n > 0; n--) {
      if (!long && rng.oneIn(2) && this.canSend[1 - side]) side = 1 - side;
      if (rng.oneIn(40) && this.sessions < MAX_SESSIONS) await this.begin(side);
      await this.send(side, rng.oneIn(20) ? null : rng.bytes(rng.below(200)));
      while (this.inFlight.length > 0 && !rng.oneIn(3)) await this.deliverAny();
      if (rng.oneIn(10)) await sides[rng.below(2)].caughtUp();
    }
    while (this.inFlight.length > 0) await this.deliverAny();
  }
}

// ---- Main program

const SUITES = [[[1, 2], [1, 2]], [[1], [1]], [[1, 2], [1]], [[1], [1, 2]], [[2], [1, 2]]];

async function runSeed(c, seed, n) {
  const rng = new Rng(seed);
  const [ours, theirs] = SUITES[rng.below(SUITES.length)];
  const sides = [new JsDevice(rng, ours), new CDevice(c, rng, theirs)];
  for (const side of sides) await side.start();
  for (; n > 0; n--) {
    await sides[0].setPeer(sides[1]);
    await sides[1].setPeer(sides[0]);
    await new Conversation(sides, rng).run();
  }
}

const c = new Program(program);
let seed = Number(firstSeed);
for (let left = Number(conversations); left > 0; left -= PER_SEED, seed++) {
  const before = count.undecryptable;
  try {
    await runSeed(c, seed, Math.min(left, PER_SEED));
    if (count.undecryptable > before) console.error(`seed ${seed} has undecryptable messages`);
  } catch (e) {
    e.message = `seed ${seed}: ${e.message}`;
    throw e;
  }
}
c.end();
console.log(JSON.stringify(count));
