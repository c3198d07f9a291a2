// Two browsers and a terminal client exchange messages and photos through three nodes, while
// leaders are killed and pages reload. `make test-web-soak` runs it.
import { createHash, randomInt } from 'node:crypto';
import { once } from 'node:events';
import fs from 'node:fs';
import net from 'node:net';
import path from 'node:path';
import { gunzipSync } from 'node:zlib';
import type { Message } from '../../client/web/app/engine/api';
import { appOf, Device, expect, introduce, message, PHOTOS, test, write } from './lib';
import type { Server, Terminal } from './lib';

const MESSAGES = Number(process.env.QUIPU_SOAK_MESSAGES);
const MESSAGES_PER_ROUND = 100;
const SETTLE = { timeout: 180_000, intervals: [1000] };

type User = Device | Terminal;
/** The messages of one sender in one conversation. A photo is "CAPTION SHA256". */
interface Received {
  texts: string[];
  photos: string[];
}

const sha256 = (file: string) => createHash('sha256').update(fs.readFileSync(file)).digest('hex');

/** Reads the last column of a compressed TSV file, or falls back to synthetic messages. */
function readCorpus(file = process.env.CORPUS ?? ''): string[] {
  if (!file) return ['Hello', '¿Qué tal?', '你好 👋', 'مرحبا', 'long '.repeat(200)];
  const lines = gunzipSync(fs.readFileSync(file))
    .toString()
    .split('\n')
    .slice(1, MESSAGES + 1);
  return lines.map((line) => line.split('\t').at(-1)!);
}

/** A page connects only to its own origin, so a cluster needs a load balancer. */
async function startBalancer(server: Server): Promise<net.Server> {
  const balancer = net.createServer(async (client) => {
    client.on('error', () => {});
    const first = randomInt(3);
    for (let i = 0; i < 3; i++) {
      const { port } = new URL(server.nodes[(first + i) % 3].url);
      const node = net.connect(Number(port), server.host).on('error', () => {});
      if (!(await once(node, 'connect').catch(() => null))) continue;
      client.on('close', () => node.destroy());
      node.on('close', () => client.end());
      return void client.pipe(node).pipe(client);
    }
    client.destroy();
  });
  await once(balancer.listen(8080, server.host).unref(), 'listening');
  server.url = `http://${server.host}:8080`;
  return balancer;
}

/** Kills the leader of a random shard, and returns that node. */
async function killLeader(server: Server) {
  let leader = 0;
  const find = async () => {
    const { shards } = await server.nodes[0].ctl('replica', 'list');
    return (leader = shards[randomInt(shards.length)].leader);
  };
  await expect.poll(find).toBeGreaterThan(0);
  await server.nodes[leader - 1].stop();
  return server.nodes[leader - 1];
}

async function sendTexts(from: User, to: User, texts: string[]): Promise<void> {
  if (from instanceof Device) {
    const app = await appOf(from.page);
    await app.evaluate(
      async ({ engine }, { conversation, texts }) => {
        for (const text of texts) await engine.send({ conversation, text });
      },
      { conversation: to.id, texts },
    );
    return;
  }
  const program = from.spawn('send', to.id);
  texts.forEach((text) => program.writeLine(text));
  await program.finish();
}

/** Bypasses the conversion of photos, so that the recipient must get identical bytes. */
async function sendPhoto(from: User, to: User, file: string, text: string): Promise<void> {
  if (!(from instanceof Device)) {
    return void (await from.run('send', '--original', '--file', file, to.id, text));
  }
  const app = await appOf(from.page);
  await app.evaluate(
    async ({ engine }, { base64, ...draft }) => {
      const data = new Blob([Uint8Array.from(atob(base64), (c) => c.charCodeAt(0))]);
      const preview = { width: 400, height: 300, durationMs: 0, blurhash: '', thumbnail: '' };
      const files = [{ data, name: 'photo.jpg', mediaType: 'image/jpeg', ...preview }];
      await engine.sendFiles({ ...draft, files });
    },
    { conversation: to.id, text, base64: fs.readFileSync(file, 'base64') },
  );
}

/** Any entry other than a decrypted text appears as its kind, which no sent text equals. */
async function readBrowser(user: Device, peer: User, author: User): Promise<Received> {
  const messages: Message[] = [];
  for (let before: string | null | undefined; before !== null;) {
    const page = await user.engine.getMessages({ conversation: peer.id, before, limit: 100 });
    messages.unshift(...page.items);
    before = page.older;
  }
  const app = await appOf(user.page);
  const digest = (attachment: number) =>
    app.evaluate(async ({ engine }, attachment) => {
      const data = await (await engine.download({ attachment })).arrayBuffer();
      const hash = new Uint8Array(await crypto.subtle.digest('SHA-256', data));
      return Array.from(hash, (byte) => byte.toString(16).padStart(2, '0')).join('');
    }, attachment);
  const received: Received = { texts: [], photos: [] };
  for (const { kind, text, attachments, ...rest } of messages) {
    if (kind !== 'text' || rest.delivery === 'rejected') received.texts.push(kind);
    else if (rest.author !== author.id) continue;
    else if (attachments.length) received.photos.push(`${text} ${await digest(attachments[0].id)}`);
    else received.texts.push(text);
  }
  return received;
}

async function readTerminal(user: Terminal, peer: User, author: User): Promise<Received> {
  const received: Received = { texts: [], photos: [] };
  for (const line of await user.json('history', '--sync', peer.id)) {
    if (line.kind !== 'text') received.texts.push(JSON.stringify(line));
    else if ((line.delivery === 'incoming' ? peer : user) !== author) continue;
    else if (!line.attachments.length) received.texts.push(line.text);
    else {
      const dir = fs.mkdtempSync(path.join(user.server.dir, 'download-'));
      await user.run('get', '--output', dir, String(line.attachments[0].id));
      received.photos.push(`${line.text} ${sha256(path.join(dir, fs.readdirSync(dir)[0]))}`);
    }
  }
  return received;
}

test('no message is lost, duplicated, reordered or undecryptable', async ({
  startServer,
  newUser,
  newTerminalUser,
}) => {
  test.setTimeout(300_000 + MESSAGES * 1000);
  const corpus = readCorpus();
  const server = await startServer({ 'shards.count': 6 }, 3);
  const balancer = await startBalancer(server);
  const browsers = [await newUser('Alice', { server }), await newUser('Bob', { server })];
  const terminal = await newTerminalUser('Tom', server);
  const users = [...browsers, terminal];
  await introduce(...users);
  for (const browser of browsers) await browser.openChat(terminal);
  const follower = terminal.spawn('follow', '--receipts');
  const streams = users.flatMap((from) =>
    users
      .filter((to) => to !== from)
      .map((to) => ({ from, to, sent: { texts: [], photos: [] } as Received })),
  );

  const started = Date.now();
  const report = (text: string) => console.log(`${(Date.now() - started) / 1000} s: ${text}`);
  const rounds = Math.ceil(MESSAGES / MESSAGES_PER_ROUND);
  for (let round = 0, n = 0; round < rounds; round++) {
    const batches = streams.map((): string[] => []);
    for (; n < Math.min(MESSAGES, (round + 1) * MESSAGES_PER_ROUND); n++) {
      batches[n % streams.length].push(`${n} ${corpus[n % corpus.length]}`.trim());
    }
    // Each user sends half of the texts, then photos, then the rest. The kill follows the first
    // half of one user, and each reload follows a half while the other users are still sending.
    let killed: ReturnType<typeof killLeader> | undefined;
    const sending = users.map(async (user, u) => {
      for (const half of [0, 1]) {
        for (const [i, { from, to, sent }] of streams.entries()) {
          if (from !== user) continue;
          const texts = batches[i].splice(0, half ? Infinity : batches[i].length / 2);
          sent.texts.push(...texts);
          await sendTexts(from, to, texts);
          if (half || (round + i) % 2) continue;
          const photo = PHOTOS[randomInt(PHOTOS.length)];
          sent.photos.push(`photo-${round} ${sha256(photo)}`);
          await sendPhoto(from, to, photo, `photo-${round}`);
        }
        if (u === round % users.length) killed ??= killLeader(server);
        if (user instanceof Device && half === (round + u) % 2) {
          // A reload can itself hit the node that is being killed.
          await expect(async () => {
            await user.page.reload();
            await expect(user.page.getByRole('log')).toBeVisible();
          }).toPass(SETTLE);
        }
      }
    });
    await Promise.all(sending);
    await (await killed!).start();
    await server.start();
    report(`${n} texts queued`);
  }

  for (const { engine } of browsers) {
    const queued = async () => (await engine.getUploads()).length + (await engine.pendingCount());
    await expect.poll(queued, SETTLE).toBe(0);
  }
  for (const { from, to, sent } of streams) {
    for (const [user, peer] of [
      [to, from],
      [from, to],
    ]) {
      // Uploads finish in any order.
      const read = async () => {
        const { texts, photos } = await (user instanceof Device
          ? readBrowser(user, peer, from)
          : readTerminal(user, peer, from));
        return { texts, photos: photos.sort() };
      };
      await expect
        .poll(read, { ...SETTLE, message: `${from.name} to ${to.name}, as seen by ${user.name}` })
        .toEqual({ texts: sent.texts, photos: sent.photos.sort() });
    }
    report(`verified ${from.name} to ${to.name}`);
  }

  await write(browsers[0].page, 'Still here');
  await follower.waitFor(/Still here/);
  await terminal.run('send', 'Alice', 'So am I');
  await expect(message(browsers[0].page, 'So am I')).toBeVisible();
  balancer.close();
  const photos = streams.flatMap(({ sent }) => sent.photos).length;
  report(`${MESSAGES} texts, ${photos} photos, ${rounds} kills, ${2 * rounds} reloads`);
});
