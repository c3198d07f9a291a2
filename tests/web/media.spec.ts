// Photos, videos, files and voice notes, between the browser and the terminal client.
import type { Locator, Page, Route } from '@playwright/test';
import { randomBytes } from 'node:crypto';
import fs from 'node:fs';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { appOf, checkScreen, expect, introduce, test, type Device, type Terminal } from './lib';
import { timeline as log } from './lib/chat';
import {
  EARTH,
  inspectImage,
  LARGE,
  makeSamples,
  PORTRAIT,
  probe,
  SECRET,
  SOUND,
  storedFiles,
} from './lib/media';

let sample: (name: string) => string;
test.beforeAll(({ server }) => {
  sample = makeSamples(path.join(server.dir, 'samples'));
});

const lastMessage = (page: Page) => log(page).getByRole('article').last();
const button = (scope: Page | Locator, name: string | RegExp) =>
  scope.getByRole('button', { name, exact: true });
const sendDialog = (page: Page) => page.getByRole('dialog', { name: /^Send \d+ file/ });
const viewerOf = (page: Page) => page.getByRole('dialog', { name: 'Photos and videos' });
const uploadOf = (page: Page) => page.getByRole('group', { name: /^Sending/ });
const fullImage = (scope: Locator) => scope.locator('img[src^="blob:"]');

async function attach(page: Page, files: string[]) {
  const chooser = page.waitForEvent('filechooser');
  await button(page, 'Attach files').click();
  await (await chooser).setFiles(files);
}

async function confirmSend(page: Page) {
  await button(sendDialog(page), 'Send').click();
  await expect(sendDialog(page)).toBeHidden();
}

/** Pastes or drops a file on the composer. */
function transfer(page: Page, how: 'paste' | 'drop', file: string) {
  return page.getByRole('textbox', { name: 'Message', exact: true }).evaluate(
    (target, [how, name, base64]) => {
      const data = new DataTransfer();
      data.items.add(new File([Uint8Array.from(atob(base64), (c) => c.charCodeAt(0))], name));
      const init = { bubbles: true, cancelable: true, clipboardData: data, dataTransfer: data };
      target.dispatchEvent(new (how === 'paste' ? ClipboardEvent : DragEvent)(how, init));
    },
    [how, path.basename(file), fs.readFileSync(file, 'base64')],
  );
}

/** Waits until the sender's queue is empty, and downloads the given attachments of the terminal. */
async function receive(from: Device, terminal: Terminal, ...numbers: number[]) {
  await expect.poll(() => from.engine.pendingCount(), { timeout: 60_000 }).toBe(0);
  const output = fs.mkdtempSync(path.join(terminal.server.dir, 'downloads-'));
  await terminal.run('get', '--sync');
  const lines = await terminal.json('get', ...numbers.map(String), '--output', output);
  return lines.filter((line) => line.path).map((line) => line.path as string);
}

async function saved(page: Page, trigger: Locator) {
  const [download] = await Promise.all([page.waitForEvent('download'), trigger.click()]);
  return { name: download.suggestedFilename(), data: fs.readFileSync(await download.path()) };
}

test('photos, videos and voice notes lose their metadata and play', async ({
  newUser,
  newTerminalUser,
}) => {
  const [alice, bob] = await Promise.all([
    newUser('Alice', { permissions: ['microphone'] }),
    newTerminalUser('Bob'),
  ]);
  const { page } = alice;
  const viewer = viewerOf(page);
  await introduce(alice, bob);
  await alice.openChat(bob);

  await test.step('an album with a caption reaches the terminal without metadata', async () => {
    const names = ['rotated.jpg', 'moving.gif', 'moving.webp', 'clip.mov'];
    await page.getByRole('textbox', { name: 'Message', exact: true }).fill('From the trip');
    await attach(page, [EARTH, ...names.map(sample)]);
    await button(sendDialog(page), /^Remove .*earth/).click();
    await expect(page.getByRole('textbox', { name: 'Add a caption' })).toHaveValue('From the trip');
    await expect(sendDialog(page).getByRole('img', { name: 'Loading' })).toHaveCount(0);
    await checkScreen(page, 'media-send');
    await confirmSend(page);
    await expect(lastMessage(page)).toContainText('From the trip');
    const files = await receive(alice, bob, 1, 2, 3, 4);
    for (const name of names) expect(fs.readFileSync(sample(name)).includes(SECRET)).toBe(true);
    for (const file of files) expect(fs.readFileSync(file).includes(SECRET), file).toBe(false);
    expect(files.slice(0, 3).map(inspectImage)).toEqual([
      [3135, 1568, 1, 0],
      [128, 150, 3, 0],
      [128, 150, 3, 0],
    ]);
    const video = probe(files[3]);
    expect(video.streams.map((s: any) => s.codec_name)).toEqual(['h264', 'aac']);
    expect(JSON.stringify(video)).not.toMatch(/"location|creation_time/);
  });

  await test.step('the viewer zooms, steps, seeks and saves', async () => {
    await button(log(page), /^Photo: .*rotated/).click();
    const photo = viewer.getByRole('img', { name: 'rotated.jpg' });
    await expect(photo).toHaveJSProperty('naturalWidth', 3135);
    await checkScreen(page, 'media-viewer');
    await page.keyboard.press('+');
    await expect(photo).toHaveCSS('scale', '1.5');
    await page.keyboard.press('0');
    expect((await saved(page, button(viewer, 'Save'))).name).toBe('rotated.jpg');
    await page.keyboard.press('ArrowRight');
    await expect(viewer.getByRole('img', { name: 'moving.gif' })).toBeVisible();
    await page.mouse.move(700, 400);
    await page.mouse.down();
    await page.mouse.move(500, 400);
    await page.mouse.up();
    await expect(viewer.getByRole('img', { name: 'moving.webp' })).toBeVisible();
    await button(viewer, 'Next').click();
    const video = viewer.getByLabel('clip.mp4');
    await expect(video).toHaveJSProperty('videoWidth', 320);
    const position = await video.evaluate((element: HTMLVideoElement) => {
      element.pause();
      element.currentTime = 6;
      return new Promise((resolve) => (element.onseeked = () => resolve(element.currentTime)));
    });
    expect(position).toBe(6);
    await checkScreen(page, 'media-viewer-video');
    await page.keyboard.press('Escape');
    await expect(viewer).toBeHidden();
  });

  await test.step('the viewer replies, forwards and shows the message', async () => {
    const act = async (name: string) => {
      await button(log(page), /^Photo: .*rotated/).click();
      await button(viewer, name).click();
    };
    await act('Reply');
    await expect(page.getByRole('textbox', { name: 'Message', exact: true })).toBeFocused();
    await button(page, 'Cancel reply').click();
    await act('Forward');
    await button(page.getByRole('dialog', { name: 'Forward to' }), 'Cancel').click();
    await act('Show in chat');
    await expect(page.locator('.timeline-flash')).toContainText('From the trip');
  });

  await test.step('pasted and dropped files are sent', async () => {
    await transfer(page, 'paste', PORTRAIT);
    await page.getByRole('textbox', { name: 'Add a caption' }).press('Enter');
    await expect(fullImage(button(log(page), /^Photo: .*grace/))).toBeVisible();
    await transfer(page, 'drop', SOUND);
    await confirmSend(page);
    await expect(log(page).getByRole('group', { name: /^alarm-clock/ })).toContainText('0:06');
    const [sound] = await receive(alice, bob, 6);
    expect(fs.readFileSync(sound).equals(fs.readFileSync(SOUND))).toBe(true);
  });

  await test.step('a voice note has a duration, and plays from any position', async () => {
    await button(page, 'Record a voice message').click();
    await button(page, 'Discard the recording').click();
    await button(page, 'Record a voice message').click();
    await expect(page.getByRole('timer')).toHaveText(/0:(0[2-9]|[1-5]\d)/);
    await checkScreen(page, 'media-recorder');
    await button(page, 'Send the voice message').click();
    const note = log(page).getByRole('group', { name: 'Voice message', exact: true });
    await expect(note).toHaveCount(1);
    expect(Number(probe((await receive(alice, bob, 7))[0]).format.duration)).toBeGreaterThan(1.1);
    await note.getByRole('slider').fill('1000');
    await expect(note).toContainText('0:01');
    await button(note, 'Speed 1×').click();
    await expect(button(note, 'Speed 1.5×')).toBeVisible();
    await button(note, 'Play').click();
    await expect(note.getByRole('slider')).toHaveValue('0');
  });

  await test.step('a photo from the terminal does not move when it loads', async () => {
    const held: Route[] = [];
    await alice.context.route(/v1\/media\//, (route) => void held.push(route));
    await bob.run('send', '--file', EARTH, 'Alice', 'Our planet');
    const tile = button(log(page), /^Photo: .*earth/);
    await expect.poll(() => held.length).toBe(1);
    const { width, height } = (await tile.boundingBox())!;
    await held[0].continue();
    await alice.context.unrouteAll();
    await expect(fullImage(tile)).toHaveJSProperty('naturalWidth', 2048);
    expect(await tile.boundingBox()).toMatchObject({ width, height });
    await bob.run('send', '--file', sample('clip.mov'), 'Alice');
    await expect.poll(async () => (await alice.engine.getStorage()).files).toBe(9);
    await expect(button(lastMessage(page), /^Video/)).toContainText('0:08');
    await checkScreen(page, 'media-timeline');
    await button(page, 'Chat info').click();
    await button(page, 'Media and files').click();
    await button(page, 'Files').click();
    await expect(
      page.getByRole('complementary').getByRole('group', { name: /^alarm/ }),
    ).toBeVisible();
    await checkScreen(page, 'media-shared-files');
    await button(page, 'Media').click();
    await expect(button(page.getByRole('complementary'), /^(Photo|GIF|Video)/)).toHaveCount(7);
    await checkScreen(page, 'media-shared');
  });

  await test.step('the files open without the server, until the message is deleted', async () => {
    await alice.context.route(/v1\/media/, (route) => route.abort());
    await page.reload();
    await button(page.getByRole('complementary'), /^Photo: .*earth/).click();
    await expect(fullImage(viewer)).toHaveJSProperty('naturalWidth', 2048);
    expect(await storedFiles(page)).toHaveLength(9);
    await alice.engine.clearConversation({ conversation: bob.id });
    await expect(viewer).toBeHidden();
    await expect.poll(() => storedFiles(page)).toEqual([]);
  });
});

test('transfers resume, and hostile files are inert', async ({
  newUser,
  newTerminalUser,
  startServer,
}) => {
  const server = await startServer({ 'media.max': '10MiB' });
  const [alice, bob] = await Promise.all([
    newUser('Alice', { server }),
    newTerminalUser('Bob', server),
  ]);
  const { page, context } = alice;
  const upload = uploadOf(page);
  const file = (name: string, data: Buffer) => (fs.writeFileSync(sample(name), data), sample(name));
  const big = randomBytes(9e6);
  await introduce(alice, bob);
  await alice.openChat(bob);

  await test.step('an upload can be canceled, and resumes after a reload', async () => {
    const offsets: number[] = [];
    let interrupted = true;
    await context.route(/v1\/media\//, (route) => {
      const offset = Number(route.request().headers()['upload-offset']);
      if (offset > 0 && interrupted) return route.abort();
      if (offset >= 0) offsets.push(offset);
      return route.continue();
    });
    for (const cancel of [true, false]) {
      await attach(page, [file('archive.zip', big)]);
      await confirmSend(page);
      await expect(upload).toContainText('46%');
      if (!cancel) break;
      await button(upload, 'Cancel sending').click();
      await expect(upload).toBeHidden();
      await expect.poll(() => storedFiles(page)).toEqual([]);
    }
    await checkScreen(page, 'media-upload');
    await page.reload();
    await expect(upload).toContainText('46%');
    interrupted = false;
    const [copy] = await receive(alice, bob, 1);
    expect(fs.readFileSync(copy).equals(big)).toBe(true);
    expect(offsets).toEqual([0, 0, 4 << 20, 8 << 20]);
    await context.unrouteAll();
  });

  await test.step('a download resumes, and is verified', async () => {
    await bob.run('send', '--file', file('report.pdf', big.subarray(0, LARGE)), 'Alice');
    const ranges: string[] = [];
    let fault: 'corrupt' | 'cut' = 'corrupt';
    await context.route(/v1\/media\//, async (route) => {
      const body = await (await route.fetch()).body();
      if (fault === 'corrupt') body[body.length - 1] ^= 1;
      else ranges.push(route.request().headers().range);
      const end = ranges.length === 1 ? 100_000 : body.length;
      const contentType = 'application/octet-stream';
      await route.fulfill({ status: 206, contentType, body: body.subarray(0, end) });
    });
    const save = button(log(page), /^Save .*report/);
    await save.click();
    await expect(lastMessage(page)).toContainText(/damaged|verif|altered/i);
    fault = 'cut';
    expect((await saved(page, save)).data.equals(big.subarray(0, LARGE))).toBe(true);
    expect(ranges).toEqual(['bytes=0-', 'bytes=100000-']);
    await context.unrouteAll();
  });

  await test.step('a rejected upload stays visible with its reason', async () => {
    await attach(page, [file('huge.bin', Buffer.alloc(11 << 20))]);
    await confirmSend(page);
    await expect(upload.getByRole('alert')).toContainText(/Not sent.*(large|size)/);
    await page.reload();
    await expect(upload.getByRole('alert')).toBeVisible();
    await checkScreen(page, 'media-upload-failed');
    await button(upload, 'Cancel sending').click();
  });

  await test.step('twelve files that are sent offline become two messages', async () => {
    await server.stop();
    const notes = Array.from({ length: 12 }, (_, i) => file(`${i}.txt`, Buffer.alloc(i, 'x')));
    await attach(page, notes);
    await confirmSend(page);
    await expect(upload.getByText('Waiting for a connection')).toHaveCount(2);
    await server.start();
    await alice.engine.connect();
    const copies = await receive(alice, bob, 3, 14);
    expect(copies.map((copy) => fs.statSync(copy).size)).toEqual([0, 11]);
  });

  const script = 'document.title = "owned"';
  const svg = `<svg xmlns="http://www.w3.org/2000/svg" onload='${script}'/>`;

  await test.step('a file that keeps its metadata needs consent', async () => {
    await attach(page, [file('drawing.svg', Buffer.from(svg))]);
    await expect(sendDialog(page)).toContainText('cannot be removed');
    await button(sendDialog(page), 'Send').click();
    await checkScreen(page, 'media-original');
    await button(page, 'Send anyway').click();
    await expect(button(lastMessage(page), /^Save .*drawing\.svg/)).toBeVisible();
  });

  await test.step('false types, sizes and names have no effect', async () => {
    const bomb = fs.readFileSync(sample('bomb.png'), 'base64');
    const app = await appOf(page);
    const types = await app.evaluateHandle(
      async ({ engine }, { conversation, svg, script, bomb }) => {
        const types = new Set<string>();
        const create = URL.createObjectURL;
        URL.createObjectURL = (blob) => (types.add((blob as Blob).type), create(blob));
        const claims = { width: 1, height: 2 ** 32 - 1, durationMs: 0, blurhash: '<b>' };
        const files = [
          ['svg.png', 'image/png', svg, btoa(svg)],
          ['bomb.png', 'image/png', Uint8Array.from(atob(bomb), (c) => c.charCodeAt(0)), ''],
          ['<img src=x>\u202egpj.html', 'text/html', `<script>${script}</script>`, ''],
        ] as const;
        for (const [name, mediaType, content, thumbnail] of files) {
          const file = { ...claims, name, mediaType, thumbnail, data: new Blob([content]) };
          await engine.sendFiles({ conversation, text: '', files: [file] });
        }
        return types;
      },
      { conversation: bob.id, svg, script, bomb },
    );
    const broken = button(log(page), /cannot be shown$/);
    await expect(broken).toHaveCount(2);
    expect((await broken.first().boundingBox())!.height).toBeLessThanOrEqual(360);
    await expect(log(page).locator('img')).toHaveCount(0);
    await expect(upload).toHaveCount(0);
    const html = await saved(page, button(log(page), /^Save .*html/));
    expect(html.name).toBe('_img src=x_gpj.html');
    await checkScreen(page, 'media-hostile');
    await broken.last().click();
    await expect(viewerOf(page)).toContainText('cannot be shown');
    await checkScreen(page, 'media-viewer-error');
    await page.keyboard.press('Escape');
    expect(await types.evaluate((set) => [...set].sort())).toEqual([
      'application/octet-stream',
      'image/png',
    ]);
    expect(await page.title()).not.toContain('owned');
  });

  await test.step('a denied microphone is explained', async () => {
    await context.grantPermissions([]);
    await button(page, 'Record a voice message').click();
    await expect(page.getByRole('alert').filter({ hasText: 'allow the microphone' })).toBeVisible();
    await checkScreen(page, 'media-microphone-denied');
  });
});

test('downloads use the CDN, and fall back to the gateway', async ({
  newUser,
  newTerminalUser,
  startServer,
  server: shared,
}) => {
  const origin = fs.mkdtempSync(path.join(shared.dir, 'origin-'));
  const requests: http.IncomingMessage[] = [];
  let fault = '';
  const cdn = http.createServer((request, response) => {
    requests.push(request);
    const body = fs.readFileSync(path.join(origin, 'objects', request.url!));
    if (fault === 'corrupt') body[0] ^= 1;
    if (fault !== 'no CORS') response.setHeader('Access-Control-Allow-Origin', '*');
    response.writeHead(fault === 'missing' ? 404 : 200).end(body);
  });
  await new Promise<void>((resolve) => cdn.listen(0, '127.0.0.1', resolve).unref());
  const server = await startServer({
    'media.origin': origin,
    'media.origin_url': `http://127.0.0.1:${(cdn.address() as AddressInfo).port}`,
  });
  const [alice, bob] = await Promise.all([
    newUser('Alice', { server }),
    newTerminalUser('Bob', server),
  ]);
  await introduce(alice, bob);
  await alice.openChat(bob);
  const headers = { authorization: `Bearer ${await alice.engine.accessToken()}` };
  const redirected = async (id: string) =>
    (await fetch(new URL(`/v1/media/${id}`, server.url), { headers, redirect: 'manual' }))
      .status === 302;
  const objects = () =>
    fs
      .readdirSync(origin, { recursive: true, encoding: 'utf8' })
      .flatMap((name) => /[0-9a-f]{32}$/.exec(name) ?? []);

  for (const [i, name] of ['none', 'no CORS', 'missing', 'corrupt'].entries()) {
    fault = name;
    const data = randomBytes(LARGE);
    fs.writeFileSync(sample(`cdn-${i}.bin`), data);
    await bob.run('send', '--file', sample(`cdn-${i}.bin`), 'Alice');
    await expect
      .poll(() => Promise.all(objects().map(redirected)))
      .toEqual(Array(i + 1).fill(true));
    const save = button(log(alice.page), new RegExp(`^Save .*cdn-${i}`));
    expect((await saved(alice.page, save)).data.equals(data), name).toBe(true);
    expect(
      requests.map((r) => r.headers.authorization),
      name,
    ).toEqual(Array(i + 1).fill(undefined));
  }
  cdn.close();
});

test('leaving the chat or a call pauses a recording, and keeps the voice note', async ({
  newUser,
}) => {
  const options = { permissions: ['microphone'] };
  const [alice, bob] = await Promise.all([newUser('Alice', options), newUser('Bob', options)]);
  await introduce(alice, bob);
  await Promise.all([alice.openChat(bob), bob.openChat(alice)]);
  const meter = alice.page.locator('.media-recorder-meter');
  await button(alice.page, 'Record a voice message').click();
  await expect(meter).toHaveText(/0:(?!00)/);
  await alice.page.goBack();
  await button(alice.page, /Draft.*Voice message/).click();
  await expect(meter).toHaveAttribute('data-live', 'false');
  await button(alice.page, 'Send the voice message').click();
  await expect(log(bob.page).getByRole('group', { name: 'Voice message' })).toBeVisible();

  await button(alice.page, 'Record a voice message').click();
  await expect(meter).toHaveText(/0:(?!00)/);
  await expect(meter).toHaveAttribute('data-live', 'true');
  await button(bob.page, 'Voice call').click();
  await expect(meter).toHaveAttribute('data-live', 'false');
  await button(alice.page, 'Decline').click();

  await test.step('a note in a chat that became read-only can only be discarded', async () => {
    await button(bob.page, 'Record a voice message').click();
    const bobsMeter = bob.page.locator('.media-recorder-meter');
    await expect(bobsMeter).toHaveText(/0:(?!00)/);
    await bob.engine.block({ account: alice.id, blocked: true });
    await expect(button(bob.page, 'Unblock')).toBeVisible();
    await expect(bobsMeter).toHaveAttribute('data-live', 'false');
    await expect(button(bob.page, 'Send the voice message')).toBeDisabled();
    await checkScreen(bob.page, 'media-voice-read-only');
    await button(bob.page, 'Discard the recording').click();
    await expect(bobsMeter).toBeHidden();
  });

  await test.step('the note does not keep the page open after a logout', async () => {
    alice.page.on('dialog', (dialog) => dialog.dismiss());
    await button(alice.page, 'Settings').click();
    await button(alice.page, 'Log out').click();
    const reloaded = alice.page.waitForEvent('load');
    await button(alice.page.getByRole('dialog'), 'Log out').click();
    await reloaded;
    await expect(alice.page.getByRole('heading', { name: 'Welcome to Quipu' })).toBeVisible();
  });
});

test('voice notes pause, play in turn and in other chats, and are marked', async ({
  newUser,
  newDevice,
}) => {
  const [alice, bob, tablet] = await Promise.all([
    newUser('Alice', { permissions: ['microphone'] }),
    newUser('Bob'),
    newDevice(),
  ]);
  const { page } = alice;
  const unplayed = ({ page }: Device) => log(page).getByRole('img', { name: 'Not played yet' });
  await tablet.linkTo(bob);
  await introduce(alice, bob);
  await Promise.all([alice.openChat(bob), bob.openChat(alice), tablet.openChat(alice)]);

  await test.step('a paused recording can be heard and continued', async () => {
    const tracks = await page.evaluateHandle(() => {
      const tracks: MediaStreamTrack[] = [];
      const open = navigator.mediaDevices.getUserMedia.bind(navigator.mediaDevices);
      navigator.mediaDevices.getUserMedia = (wanted) =>
        open(wanted).then((stream) => (tracks.push(...stream.getTracks()), stream));
      return tracks;
    });
    await button(page, 'Record a voice message').click();
    await expect(page.getByRole('timer')).toHaveText(/0:(?!0[01])/);
    await button(page, 'Pause the recording').click();
    expect(await tracks.evaluate((all) => all.map((t) => t.readyState))).toEqual(['ended']);
    await button(page, 'Listen to the recording').click();
    await expect(page.getByRole('slider')).not.toHaveValue('0');
    await checkScreen(page, 'media-recorder-paused');
    const firstMs = Number(await page.getByRole('slider').getAttribute('max'));
    await button(page, 'Continue the recording').click();
    const seconds = async () => Number((await page.getByRole('timer').innerText()).slice(2));
    await expect.poll(seconds).toBeGreaterThan(firstMs / 1000 + 2);
    const totalMs = 1000 * (await seconds());
    await button(page, 'Send the voice message').click();
    await expect(unplayed(bob)).toHaveCount(1);
    const { last } = await bob.engine.getConversation({ conversation: alice.id });
    expect(last!.attachments[0].durationMs).toBeGreaterThan(Math.max(firstMs, totalMs - 1500));
    await alice.engine.forward({
      message: (await alice.engine.getConversation({ conversation: bob.id })).last!.id,
      conversation: bob.id,
    });
  });

  await test.step('both notes play while the chat is closed', async () => {
    for (const device of [bob, tablet]) await expect(unplayed(device)).toHaveCount(2);
    await checkScreen(bob.page, 'media-unplayed');
    await button(log(bob.page), 'Play').first().click();
    await bob.page.goBack();
    const bar = bob.page.getByRole('region', { name: 'Now playing' });
    await button(bar, 'Pause').click();
    await expect(bob.page.locator('.chats-preview .lucide-mic')).toBeVisible();
    await checkScreen(bob.page, 'media-player-bar');
    await button(bar, 'Play').click();
    await expect(unplayed(tablet)).toHaveCount(0);
    await expect(bar).toBeHidden();
  });
});

test('a long picture stays readable, and originals are sent unchanged', async ({
  newUser,
  newTerminalUser,
}) => {
  const [alice, bob] = await Promise.all([newUser('Alice'), newTerminalUser('Bob')]);
  const { page } = alice;
  await introduce(alice, bob);
  await alice.openChat(bob);

  await attach(page, [sample('long.jpg')]);
  await expect(sendDialog(page)).toContainText('camera details are removed');
  await confirmSend(page);
  await button(log(page), /^Photo: .*long/).click();
  const photo = viewerOf(page).getByRole('img', { name: 'long.jpg' });
  const shownWidth = async () => (await photo.boundingBox())!.width;
  await expect(photo).toHaveJSProperty('naturalWidth', 1080);
  await photo.dblclick();
  await expect.poll(shownWidth).toBeCloseTo(1080, -1.5);
  for (let i = 0; i < 3; i++) await page.keyboard.press('+');
  await expect.poll(shownWidth).toBeCloseTo(2160, -1.5);
  await page.keyboard.press('Escape');

  const names = ['rotated.jpg', 'clip.mov'];
  await attach(page, names.map(sample));
  await sendDialog(page).getByRole('switch', { name: 'Send originals' }).check();
  await expect(sendDialog(page)).toContainText('including any location');
  await expect(sendDialog(page).getByRole('img', { name: 'Loading' })).toHaveCount(0);
  await checkScreen(page, 'media-send-originals');
  await confirmSend(page);
  await expect(button(log(page), /^Video: .*clip\.mov/)).toBeVisible();
  const files = await receive(alice, bob, 2, 3);
  for (const [i, name] of names.entries())
    expect(fs.readFileSync(files[i]).equals(fs.readFileSync(sample(name))), name).toBe(true);
});

test('a voice note is recorded with the chosen microphone', async ({ newUser }) => {
  const alice = await newUser('Alice', { permissions: ['microphone'] });
  const { page } = alice;
  const used = await page.evaluateHandle(() => {
    const used = { label: '' };
    const open = navigator.mediaDevices.getUserMedia.bind(navigator.mediaDevices);
    navigator.mediaDevices.getUserMedia = (wanted) =>
      open(wanted).then((stream) => ((used.label = stream.getTracks()[0].label), stream));
    return used;
  });
  await alice.openChat(alice);
  await button(page, 'Settings').click();
  await button(page, 'Audio and video').click();
  await page.getByLabel('Microphone').selectOption({ label: 'Fake Audio Input 2' });
  await button(page, 'Record a voice message').click();
  await expect.poll(() => used.evaluate(({ label }) => label)).toBe('Fake Audio Input 2');
});
