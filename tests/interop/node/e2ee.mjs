// Random talks between the JavaScript suite (client/web) and the C suite (e2ee_peer.c),
// over a network that loses, doubles, reorders and forges.
//
// usage: node e2ee.mjs WEB PEER TALKS SEED
//        WEB: a client/web with its packages; PEER: the program
//
// What was not lost must be read once, byte for byte; doubles and forgeries must be
// refused.  Prints the counts as JSON.  A seed decides everything: it stands for one
// pair of devices and PER_SEED talks between them.
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { bytes, Program, u32, u64, u8 } from './program.mjs';

const [web, program, talks, firstSeed] = process.argv.slice(2);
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
const CHAINS = 5; // a message may be late by fewer chains than that
const SESSIONS = 5; // begun in one talk, well within what is archived

const count = {
  talks: 0, begunByC: 0, begunByJavaScript: 0, begunByBoth: 0, classic: 0, hybrid: 0,
  sessions: 0, sent: 0, lost: 0, read: 0, reordered: 0, doublesRefused: 0,
  forgeriesRefused: 0, heartbeats: 0, undecryptable: 0,
};

// ---- dice: bytes for keys, and decisions

class Dice {
  constructor(seed) {
    this.key = utf8(`quipu ${seed}`);
    this.drawn = 0;
    this.bytes = (n) => hkdf(this.key, bigEndian(this.drawn++, 8), 'dice', n);
  }

  below(n) {
    return this.bytes(4).reduce((value, byte) => value * 256 + byte, 0) % n;
  }

  /** True once in n times. */
  oneIn(n) {
    return this.below(n) === 0;
  }
}

// ---- the two devices, with the same methods

const bits = (suites) => suites.reduce((all, suite) => all | 1 << suite, 0);

class CDevice {
  constructor(c, dice, suites) {
    Object.assign(this, { c, dice, suites, name: 'C', account: 2n ** 62n, device: 7 });
  }

  async start() {
    const { c, account, device, suites } = this;
    const seed = this.dice.below(2 ** 32);
    const made = await c.ask('I', u64(seed), u64(account), u32(device), u8(bits(suites)));
    this.ik = made.bytes();
    this.server = decodePrekeys((await c.ask('K')).bytes());
  }

  meet({ account, device, suites, ik }) {
    return this.c.ask('P', u64(account), u32(device), u8(bits(suites)), bytes(ik));
  }

  begin(bundle) {
    return this.c.ask('B', bytes(encodeBundle(bundle)));
  }

  async seal(content) {
    const answer = await this.c.ask('S', u8(content ? 0 : 1), bytes(content ?? undefined));
    return { kind: answer.u8(), bytes: answer.bytes(), body: answer.bytes() };
  }

  async open(key, body) {
    const answer = await this.c.ask('O', u8(key.kind), bytes(key.bytes), bytes(body));
    const [empty, heartbeat, content] = [answer.u8(), answer.u8(), answer.bytes()];
    return { content: empty ? null : content, heartbeat: heartbeat === 1 };
  }

  caughtUp() {
    return this.c.ask('C');
  }
}

class JsDevice {
  constructor(dice, suites) {
    Object.assign(this, { dice, suites, name: 'JavaScript', account: 5n, device: 1 });
  }

  start() {
    const { account, device, suites, dice } = this;
    this.own = { account, device, ik: signPair(dice.bytes), suites };
    this.ik = this.own.ik.publicKey;
    const made = prekey.maintain(prekey.NO_PREKEYS, this.own, { oneTime: 0, kem: 0 }, NOW,
      dice.bytes);
    this.server = prekey.unpublished(made, this.own);
    this.prekeys = prekey.markPublished(made, made.next - 1, NOW);
  }

  meet({ account, device, ik, suites }) {
    this.peer = { account, device, ik, suites };
    this.record = session.NO_SESSIONS;
  }

  begin(bundle) {
    this.record = session.begin(this.record, this.own, this.peer, bundle, NOW,
      this.dice.bytes);
  }

  /** Now and then the program ends and starts again. */
  restart() {
    if (!this.dice.oneIn(16)) return;
    [this.record, this.prekeys] = cbor.decode(cbor.encode([this.record, this.prekeys]));
  }

  async seal(content) {
    this.restart();
    const { body, keys: [key] } = await envelope.encrypt(this.own,
      [{ peer: this.peer, record: this.record }], content, NOW, this.dice.bytes);
    this.record = key.record;
    return { kind: key.kind, bytes: key.bytes, body };
  }

  async open(key, body) {
    this.restart();
    const got = await envelope.decrypt(this.own, this.prekeys, this.peer, this.record, key, body,
      NOW);
    this.record = got.record;
    this.prekeys = got.prekeys;
    return got;
  }

  caughtUp() {
    this.prekeys = prekey.deleteUsed(this.prekeys);
  }
}

/** What the server hands out; now and then it has no one-time keys left. */
function take(of, suite, dice) {
  const none = suite === prekey.HYBRID && dice.oneIn(8);
  const pick = (kind) => of.server.find((key) => key.kind === kind) ?? null;
  const pickOnce = (kind) => {
    const key = none ? null : pick(kind);
    of.server = of.server.filter((other) => other !== key);
    return key;
  };
  return {
    device: of.device, list: 1, ik: of.ik, spk: pick(suite), opk: pickOnce(prekey.ONE_TIME),
    kem: suite === prekey.HYBRID
      ? pickOnce(prekey.KEM_ONE_TIME) ?? pick(prekey.KEM_LAST) : null,
  };
}

// ---- one talk

class Talk {
  constructor(sides, dice) {
    Object.assign(this, { sides, dice, flying: [], sent: 0, sessions: 0 });
    this.era = [0, 0]; // of each side; it has begun no more chains than that
    this.heard = [true, true]; // since it last spoke
    this.canSpeak = [false, false];
    this.latest = [-1, -1]; // of what each side has read
  }

  async begin(at) {
    const [from, to] = [this.sides[at], this.sides[1 - at]];
    await from.begin(take(to, session.suiteOf(from, to), this.dice));
    this.canSpeak[at] = true;
    this.sessions++;
    count.sessions++;
  }

  /** Puts a message on the wire, where the dice say what becomes of it. */
  async say(at, content) {
    const { dice, flying } = this;
    if (this.heard[at]) this.era[at]++;
    this.heard[at] = false;
    const { body, ...key } = await this.sides[at].seal(content);
    const message = {
      from: at, era: this.era[at], number: this.sent++, content, read: false,
    };
    count.sent++;
    if (dice.oneIn(10)) {
      count.lost++;
      return;
    }
    flying.push({ message, key, body });
    if (dice.oneIn(12)) flying.push({ message, key, body });
    if (dice.oneIn(20)) flying.push({ message, ...this.forge(key, body), forged: true });
  }

  /** One bit is another.  The fields beside the message of a key exchange mean nothing
   * once its session is there, so there it is the body's. */
  forge(key, body) {
    const flip = (of) => {
      const changed = of.slice();
      changed[this.dice.below(changed.length)] ^= 1 << this.dice.below(8);
      return changed;
    };
    return body.length > 0 && key.kind === session.EXCHANGE ? { key, body: flip(body) }
      : { key: { kind: session.MESSAGE, bytes: flip(key.bytes) }, body };
  }

  async deliver(one) {
    const { message: { from, era }, key, body } = one;
    // What would be too late after this one comes before it.
    const older = ({ message }) => message.from === from && message.era <= era - CHAINS;
    for (let old; (old = this.flying.find(older));) await this.deliver(old);
    this.flying.splice(this.flying.indexOf(one), 1);
    const to = 1 - from;
    let got;
    try {
      got = await this.sides[to].open(key, body);
    } catch (e) {
      if (!['E2eeError', 'Refusal'].includes(e.name)) throw e;
      this.refused(one, e);
      return;
    }
    this.accepted(one, got.content);
    this.canSpeak[to] = this.heard[to] = true;
    if (got.heartbeat) {
      count.heartbeats++;
      await this.say(to, null);
    }
  }

  refused({ message, forged }, why) {
    if (forged) {
      count.forgeriesRefused++;
    } else if (message.read) {
      count.doublesRefused++;
    } else {
      count.undecryptable++;
      const who = this.sides[1 - message.from].name;
      console.error(`${who} could not read message ${message.number}: ${why.message}`);
    }
  }

  accepted({ message, forged }, content) {
    const { from, number, read } = message;
    if (forged) throw new Error(`message ${number} was forged, and read`);
    if (read) throw new Error(`message ${number} was read twice`);
    if (content && message.content ? !same(content, message.content)
      : content !== message.content) throw new Error(`message ${number} became another`);
    message.read = true;
    count.read++;
    if (number < this.latest[from]) count.reordered++;
    this.latest[from] = Math.max(number, this.latest[from]);
  }

  deliverAny() {
    return this.deliver(this.flying[this.dice.below(this.flying.length)]);
  }

  async run() {
    const { dice, sides } = this;
    let at = dice.below(2);
    await this.begin(at);
    const both = dice.oneIn(4);
    if (both) await this.begin(1 - at);
    count.talks++;
    count[both ? 'begunByBoth' : `begunBy${sides[at].name}`]++;
    count[session.suiteOf(...sides) === 1 ? 'classic' : 'hybrid']++;
    // Now and then somebody talks and talks.
    const long = dice.oneIn(50);
    for (let n = long ? 60 + dice.below(40) : 4 + dice.below(20); n > 0; n--) {
      if (!long && dice.oneIn(2) && this.canSpeak[1 - at]) at = 1 - at;
      if (dice.oneIn(40) && this.sessions < SESSIONS) await this.begin(at);
      await this.say(at, dice.oneIn(20) ? null : dice.bytes(dice.below(200)));
      while (this.flying.length > 0 && !dice.oneIn(3)) await this.deliverAny();
      if (dice.oneIn(10)) await sides[dice.below(2)].caughtUp();
    }
    while (this.flying.length > 0) await this.deliverAny();
  }
}

// ---- all of them

const SUITES = [[[1, 2], [1, 2]], [[1], [1]], [[1, 2], [1]], [[1], [1, 2]], [[2], [1, 2]]];

async function pair(c, seed, n) {
  const dice = new Dice(seed);
  const [ours, theirs] = SUITES[dice.below(SUITES.length)];
  const sides = [new JsDevice(dice, ours), new CDevice(c, dice, theirs)];
  for (const side of sides) await side.start();
  for (; n > 0; n--) {
    await sides[0].meet(sides[1]);
    await sides[1].meet(sides[0]);
    await new Talk(sides, dice).run();
  }
}

const c = new Program(program);
let seed = Number(firstSeed);
for (let left = Number(talks); left > 0; left -= PER_SEED, seed++) {
  const before = count.undecryptable;
  try {
    await pair(c, seed, Math.min(left, PER_SEED));
    if (count.undecryptable > before) console.error(`seed ${seed} has unread messages`);
  } catch (e) {
    e.message = `seed ${seed}: ${e.message}`;
    throw e;
  }
}
c.end();
console.log(JSON.stringify(count));
