// Calls between real browsers, directly and through coturn.
import fs from 'node:fs';
import net from 'node:net';
import path from 'node:path';
import { Link, POLL, checkScreen, expect, introduce, test, type Device, type Server } from './lib';

const MEDIA = { permissions: ['camera', 'microphone'] };

declare global {
  interface Window {
    connections: RTCPeerConnection[];
    tracks: MediaStreamTrack[];
  }
}

/** Records the page's connections and tracks, and shrinks the video to save CPU. */
function observeMedia() {
  Object.assign(window, { connections: [], tracks: [] });
  window.RTCPeerConnection = class extends RTCPeerConnection {
    constructor(configuration?: RTCConfiguration) {
      super(configuration);
      window.connections.push(this);
    }
  };
  const open = navigator.mediaDevices.getUserMedia.bind(navigator.mediaDevices);
  navigator.mediaDevices.getUserMedia = async ({ audio, video } = {}) => {
    const small = { ...(video as object), width: 160, height: 120, frameRate: 5 };
    const stream = await open({ audio, video: video && small });
    window.tracks.push(...stream.getTracks());
    return stream;
  };
}

async function observe(...devices: Device[]) {
  for (const { page } of devices) {
    await page.addInitScript(observeMedia);
    await page.evaluate(observeMedia);
  }
}

/** Returns what the latest connection has received, and over which path. */
function statsOf({ page }: Device) {
  return page.evaluate(async () => {
    const pc = window.connections.at(-1)!;
    const report = await pc.getStats();
    const all = [...report.values()];
    const inbound = (kind: string) => all.find((s) => s.type === 'inbound-rtp' && s.kind === kind);
    const pair = report.get(all.find((s) => s.type === 'transport')?.selectedCandidatePairId);
    return {
      bytes: inbound('audio')?.bytesReceived ?? 0,
      energy: inbound('audio')?.totalAudioEnergy ?? 0,
      frames: inbound('video')?.framesDecoded ?? 0,
      path: [pair?.localCandidateId, pair?.remoteCandidateId].map(
        (id) => report.get(id)?.candidateType,
      ),
      iceUser: /ice-ufrag:(\S+)/.exec(pc.remoteDescription!.sdp)![1],
    };
  });
}

async function expectMedia(devices: Device[], counters: ('bytes' | 'energy' | 'frames')[]) {
  const check = async (device: Device) => {
    await expect(screen(device).getByRole('timer')).toBeVisible({ timeout: 30_000 });
    const before = await statsOf(device);
    for (const name of counters) {
      const read = async () => (await statsOf(device))[name];
      await expect.poll(read, POLL).toBeGreaterThan(before[name] + 0.001);
    }
  };
  await Promise.all(devices.map(check));
}

const screen = ({ page }: Device) => page.getByRole('dialog', { name: /^Call with/ });
const press = (device: Device, name: string) =>
  screen(device).getByRole('button', { name, exact: true }).click();
const lastEntry = ({ page }: Device) =>
  page.getByRole('log', { name: 'Messages' }).getByRole('article').last();
const liveTracks = ({ page }: Device) =>
  page.evaluate(() => window.tracks.filter((track) => track.readyState === 'live').length);

/** Closes the outcome of the previous call, which would close by itself after a moment. */
async function expectEnded(device: Device) {
  await expect(screen(device).getByRole('button', { name: 'End call' })).toBeHidden();
  await screen(device)
    .dispatchEvent('cancel', undefined, { timeout: 100 })
    .catch(() => {});
  await expect(screen(device)).toBeHidden();
}

function dial({ page }: Device, name: 'Voice call' | 'Video call') {
  return page.getByRole('main').getByRole('button', { name, exact: true }).click();
}

/** Answers, and reports how long the media took to connect. A limit would fail on a busy machine. */
async function answer(device: Device) {
  const button = screen(device).getByRole('button', { name: 'Answer', exact: true });
  const ms = await button.evaluate(async (element: HTMLElement) => {
    const start = performance.now();
    element.click();
    while (!document.querySelector('[role=timer]')) await new Promise((r) => setTimeout(r, 10));
    return performance.now() - start;
  });
  console.log(`    connected ${Math.round(ms)} ms after the answer`);
}

test('a call rings after a wake-up on dead connections', async ({ newUser, server }) => {
  const network = await new Link(server).open();
  const [alice, bob] = await Promise.all([
    newUser('Alice', MEDIA),
    newUser('Bob', { ...MEDIA, path: network.url }),
  ]);
  await introduce(alice, bob);
  await alice.openChat(bob);
  network.killConnections();
  // Bob sends nothing, and the call would end before his next heartbeat.
  await bob.page.evaluate(() => dispatchEvent(new Event('focus')));
  await dial(alice, 'Voice call');
  await expect(screen(bob).getByRole('button', { name: 'Answer' })).toBeVisible({
    timeout: 40_000,
  });
  await press(bob, 'Answer');
  await expect(screen(bob).getByRole('timer')).toBeVisible({ timeout: 30_000 });
});

test('calls without a relay', async ({ newUser, newDevice, newTerminalUser }) => {
  const [alice, bob, carol, tablet, dave] = await Promise.all([
    newUser('Alice', MEDIA),
    newUser('Bob', MEDIA),
    newUser('Carol'),
    newDevice(MEDIA),
    newTerminalUser('Dave'),
  ]);
  await introduce(alice, bob, dave);
  await tablet.linkTo(bob);
  await observe(alice, bob, carol, tablet);
  await Promise.all([alice.openChat(bob), bob.openChat(alice), carol.openChat(bob)]);
  const unreadOn = async (device: Device, peer: Device) =>
    (await device.engine.getConversation({ conversation: peer.id })).unread;

  await test.step('a blocked microphone is explained, and nobody is called', async () => {
    await carol.context.grantPermissions([]);
    await dial(carol, 'Voice call');
    await expect(screen(carol).getByRole('alert')).toContainText('The microphone is blocked');
    await checkScreen(carol.page, 'call-denied');
    await press(carol, 'Close');
    expect((await carol.engine.getMessages({ conversation: bob.id })).items).toEqual([]);
  });

  await test.step('a stranger does not ring; a blocked camera leaves the voice', async () => {
    await carol.context.grantPermissions(['microphone']);
    await dial(carol, 'Video call');
    await expect(screen(carol).getByRole('alert')).toContainText('The camera is blocked');
    await expect.poll(() => unreadOn(bob, carol), POLL).toBe(1);
    // This message follows the ring in Bob's inbox.
    await carol.send(bob, 'Hello?');
    await expect.poll(() => unreadOn(bob, carol), POLL).toBe(2);
    await expect(screen(bob)).toBeHidden();
    await press(carol, 'End call');
    await introduce(bob, carol);
  });

  await test.step('both devices ring, and one answers', async () => {
    await dial(alice, 'Video call');
    for (const device of [bob, tablet])
      await expect(screen(device)).toContainText('Incoming video call');
    await checkScreen(bob.page, 'call-incoming');
    await checkScreen(alice.page, 'call-outgoing');
    for (const { page } of [alice, bob]) expect(await page.evaluate('connections.length')).toBe(0);
    await answer(bob);
    await expect(screen(tablet)).toBeHidden();
    await expectMedia([alice, bob], ['bytes', 'energy', 'frames']);
    expect((await statsOf(alice)).path.join()).toMatch(/^(host|prflx),(host|prflx)$/);
    await checkScreen(alice.page, 'call-video');
  });

  await test.step('another caller gets busy', async () => {
    await dial(carol, 'Voice call');
    await expect(lastEntry(carol)).toContainText('Busy');
    await expect(screen(tablet)).toBeHidden();
    await expect(screen(bob).getByRole('timer')).toBeVisible();
  });

  await test.step('mute and camera', async () => {
    await press(bob, 'Mute');
    await press(bob, 'Stop video');
    await expect(screen(alice)).toContainText(/Bob.? is muted/);
    await expect(screen(alice)).toContainText('camera is off');
    await expect.poll(() => liveTracks(bob)).toBe(1);
    expect(await bob.page.evaluate('connections[0].getSenders()[0].track.enabled')).toBe(false);
    await checkScreen(alice.page, 'call-muted');
    await press(bob, 'Unmute');
    await press(bob, 'Start video');
    await press(bob, 'Switch camera');
    const cameras = 'new Set(tracks.filter((t) => t.kind === "video").map((t) => t.label)).size';
    await expect.poll(() => bob.page.evaluate(cameras), POLL).toBe(2);
    // Chromium's second synthetic camera delivers depth frames, which WebRTC does not encode.
    await press(bob, 'Switch camera');
    await expect(screen(alice)).not.toContainText('muted');
    await expectMedia([alice], ['energy', 'frames']);
  });

  await test.step('chat during the call, and hang up', async () => {
    await press(alice, 'Minimize call');
    await alice.page.getByRole('textbox', { name: 'Message', exact: true }).fill('One moment');
    await checkScreen(alice.page, 'call-minimized');
    await alice.page.getByRole('button', { name: 'Return to call' }).click();
    await press(alice, 'Minimize call');
    await alice.page.getByRole('button', { name: 'End call' }).click();
    await expectEnded(bob);
    for (const device of [alice, bob]) {
      await expect(lastEntry(device)).toContainText(/Video call\d+:\d\d/);
      await expect.poll(() => liveTracks(device)).toBe(0);
    }
    await expect.poll(() => unreadOn(tablet, alice), POLL).toBe(0);
  });

  await test.step('a video call is answered without the camera', async () => {
    await dial(alice, 'Video call');
    await press(bob, 'Audio only');
    await expectMedia([bob], ['frames']);
    await expect(screen(alice)).toContainText('camera is off');
    expect(await liveTracks(bob)).toBe(1);
    await press(bob, 'End call');
    await expectEnded(alice);
  });

  await test.step('decline', async () => {
    await dial(alice, 'Voice call');
    await expect(screen(bob)).toContainText('Incoming voice call');
    await press(tablet, 'Decline');
    await expectEnded(alice);
    await expect(lastEntry(alice)).toContainText('Declined');
    await expect(screen(bob)).toBeHidden();
    await expect(lastEntry(bob)).toContainText('Declined');
  });

  await test.step('missed call, and calling back', async () => {
    await dial(alice, 'Voice call');
    await expect(screen(bob)).toBeVisible();
    await press(alice, 'End call');
    await expect(lastEntry(alice)).toContainText('No answer');
    await expect(lastEntry(bob)).toContainText('Missed voice call');
    await checkScreen(bob.page, 'call-records');
    await lastEntry(bob)
      .getByRole('button', { name: /Call back/ })
      .click();
    await answer(alice);
    await expectMedia([alice, bob], ['energy']);
    await checkScreen(alice.page, 'call-voice');
  });

  await test.step('a reload ends the call', async () => {
    bob.page.once('dialog', (dialog) => dialog.accept());
    await bob.page.reload();
    await expectEnded(alice);
    await bob.waitUntilOnline();
    await expect(screen(bob)).toBeHidden();
  });

  await test.step('simultaneous calls become one', async () => {
    const countRecords = () =>
      Promise.all(
        [
          [alice, bob],
          [bob, alice],
          [tablet, alice],
        ].map(
          async ([{ engine }, { id }]) =>
            (await engine.getMessages({ conversation: id })).items.length,
        ),
      );
    const before = await countRecords();
    await alice.server.stop();
    await Promise.all([dial(alice, 'Voice call'), dial(bob, 'Voice call')]);
    for (const device of [alice, bob])
      await expect(screen(device)).toContainText('Waiting for a connection');
    await alice.server.start();
    await Promise.all([alice, bob, tablet].map(({ engine }) => engine.connect()));
    await expectMedia([alice, bob], ['energy']);
    await expect(screen(tablet)).toBeHidden();
    await press(alice, 'End call');
    await expectEnded(bob);
    await expect.poll(countRecords).toEqual(before.map((count) => count + 1));
  });

  await test.step('the terminal client shows a missed call', async () => {
    await alice.openChat(dave);
    await dial(alice, 'Voice call');
    await expect(screen(alice)).toContainText('Calling');
    await press(alice, 'End call');
    await expect.poll(() => dave.run('history', '--sync'), POLL).toContain('[voice call: missed]');
  });
});

test('a call follows its devices, shares the screen, and is listed', async ({
  newUser,
  newTerminalUser,
}) => {
  const [alice, bob, dave] = await Promise.all([
    newUser('Alice', MEDIA),
    newUser('Bob', MEDIA),
    newTerminalUser('Dave'),
  ]);
  const { page } = alice;
  const button = (name: string | RegExp) => page.getByRole('button', { name, exact: true });
  const sent = ({ page }: Device, kind: string) =>
    page.evaluate(
      (kind) =>
        window.connections
          .at(-1)!
          .getSenders()
          .find((s) => s.track?.kind === kind)?.track!.label,
      kind,
    );
  await introduce(alice, bob, dave);
  await observe(alice, bob);
  await alice.openChat(bob);

  await test.step('a user without a microphone answers, and plugs one in', async () => {
    const plugIn = await bob.page.evaluateHandle(() => {
      const devices = navigator.mediaDevices;
      const open = devices.getUserMedia;
      devices.getUserMedia = (wanted) =>
        wanted!.audio ? Promise.reject(new DOMException('', 'NotFoundError')) : open(wanted);
      return () => (
        (devices.getUserMedia = open),
        devices.dispatchEvent(new Event('devicechange'))
      );
    });
    await dial(alice, 'Video call');
    await answer(bob);
    await expect(screen(bob).getByRole('alert')).toContainText('cannot hear you. No microphone');
    await expect(screen(alice)).toContainText('is muted');
    await checkScreen(bob.page, 'call-unheard');
    await plugIn.evaluate((plugIn) => plugIn());
    await expect(screen(bob).getByRole('alert')).toBeHidden();
    await expectMedia([alice], ['energy', 'frames']);
  });

  await test.step('another microphone and speaker take over', async () => {
    const speaker = await page.evaluateHandle(() => {
      const used = { id: '' };
      const { setSinkId } = HTMLMediaElement.prototype;
      HTMLMediaElement.prototype.setSinkId = function (id) {
        return setSinkId.call(this, id).then(() => void (used.id = id));
      };
      return used;
    });
    await press(alice, 'Audio and video');
    await page.getByLabel('Microphone').selectOption({ label: 'Fake Audio Input 2' });
    const [id] = await page.getByLabel('Speaker').selectOption({ label: 'Fake Audio Output 2' });
    await expect.poll(() => sent(alice, 'audio')).toBe('Fake Audio Input 2');
    await expect.poll(() => speaker.evaluate((used) => used.id)).toBe(id);
    await checkScreen(page, 'call-devices');
    await page.goBack();
    await expect(page.getByLabel('Microphone')).toBeHidden();
    expect(await liveTracks(alice)).toBe(2);
  });

  await test.step('the screen replaces the camera for a while', async () => {
    expect(await page.evaluate('document.featurePolicy.allowsFeature("display-capture")')).toBe(
      true,
    );
    // The browser's dialog cannot be automated.
    await page.evaluate(() => {
      const canvas = Object.assign(document.createElement('canvas'), { width: 320, height: 180 });
      setInterval(() => canvas.getContext('2d')!.fillRect(0, 0, 9, 9), 200);
      navigator.mediaDevices.getDisplayMedia = async () => canvas.captureStream();
    });
    await press(alice, 'Share screen');
    await expect(screen(bob)).toContainText('is sharing their screen');
    await expect(screen(bob).getByLabel(/^Video from/)).toHaveJSProperty('videoWidth', 320);
    expect(await liveTracks(alice)).toBe(1);
    await checkScreen(page, 'call-sharing');
    await press(alice, 'Stop sharing');
    await expect(screen(bob).getByLabel(/^Video from/)).toHaveJSProperty('videoWidth', 160);
  });

  await test.step('back minimizes the call to a video that floats', async () => {
    await page.goBack();
    const video = page.getByRole('region', { name: /^Call with/ }).getByLabel(/^Video from/);
    await checkScreen(page, 'call-floating');
    const isOverConversation = async () => {
      const [box, main] = await Promise.all(
        [video, page.getByRole('main')].map((part) => part.boundingBox()),
      );
      return box!.x >= main!.x && box!.x + box!.width <= main!.x + main!.width;
    };
    for (const dir of ['rtl', 'ltr']) {
      await page.evaluate((dir) => (document.dir = dir), dir);
      expect(await isOverConversation()).toBe(true);
    }
    for (const dir of ['rtl', 'ltr']) {
      await page.evaluate((dir) => (document.dir = dir), dir);
      await video.hover();
      await page.mouse.down();
      await page.mouse.move(200, 600);
      await page.mouse.up();
      await expect.poll(async () => (await video.boundingBox())!.x).toBe(12);
    }
    await button('Picture in picture').click();
    await expect.poll(() => page.evaluate('!!document.pictureInPictureElement')).toBe(true);
    await button('End call').click();
    await expect.poll(() => page.evaluate('!!document.pictureInPictureElement')).toBe(false);
    await expectEnded(bob);
  });

  await test.step('the choice is remembered, and the list calls back', async () => {
    await page.goBack();
    await page.reload();
    await button('Settings').click();
    await button('Audio and video').click();
    await expect(page.getByLabel('Microphone').locator(':checked')).toHaveText(/Input 2/);
    await checkScreen(page, 'settings-media');
    for (let i = 0; i < 2; i++) await page.getByRole('navigation').getByLabel('Back').click();
    await alice.send(dave, 'May I call?');
    await alice.openChat(dave);
    await dial(alice, 'Voice call');
    await expect(screen(alice)).toContainText('Calling');
    expect(await page.evaluate('tracks.at(-1).label')).toBe('Fake Audio Input 2');
    await press(alice, 'End call');
    await expectEnded(alice);
    await page.goBack();
    await button('Calls').click();
    const rows = page.getByRole('list', { name: 'Calls' }).getByRole('listitem');
    await expect(rows).toHaveText([/Dave.*Outgoing · No answer/, /Bob.*Outgoing · \d+:\d\d/]);
    await checkScreen(page, 'call-list');
    await button(/^Call .?Bob.? with video/).click();
    await press(bob, 'Decline');
    await expect(rows.first()).toContainText('Declined');
    await expect
      .poll(() => dave.run('chats', 'calls', '--sync'), POLL)
      .toContain('[voice call: missed]');
    expect(await dave.run('chats', 'calls')).not.toContain('May I call?');
  });
});

/** Starts coturn on the server's loopback address. It may relay to loopback only in a test. */
async function startCoturn(server: Server, secret: string) {
  const program = server.spawn('/usr/bin/turnserver', [
    ...['-n', '--no-cli', '--no-tls', '--no-dtls', '--relay-threads=0', '--log-file=stdout'],
    ...[`--listening-ip=${server.host}`, `--relay-ip=${server.host}`, '--allow-loopback-peers'],
    ...['--use-auth-secret', `--static-auth-secret=${secret}`, '--realm=quipu'],
    ...[`--pidfile=${server.dir}/turn.pid`, `--userdb=${server.dir}/turn.db`],
  ]);
  const listens = () =>
    new Promise((resolve) => {
      const socket = net.connect(3478, server.host, () => resolve(!!socket.end()));
      socket.on('error', () => resolve(false));
    });
  await expect.poll(listens, POLL).toBe(true);
  return program;
}

test('calls through the relay', async ({ newUser, startServer }) => {
  const server = await startServer();
  const [alice, bob] = await Promise.all(
    ['Alice', 'Bob'].map((name) => newUser(name, { server, ...MEDIA })),
  );
  await introduce(alice, bob);
  await observe(alice, bob);
  for (const { page } of [alice, bob]) {
    await page.getByRole('button', { name: 'Settings' }).click();
    await page.getByRole('button', { name: 'Privacy' }).click();
    await page.getByRole('switch', { name: /^Always relay/ }).check();
  }
  await alice.openChat(bob);

  await test.step('without a relay, the address stays hidden and no device opens', async () => {
    await dial(alice, 'Video call');
    await expect(screen(alice).getByRole('alert')).toContainText('none is available');
    expect(await alice.page.evaluate('tracks.length')).toBe(0);
  });

  const secret = 'a secret of the test';
  const file = path.join(server.dir, 'turn.secret');
  fs.writeFileSync(file, secret + '\n', { mode: 0o600 });
  Object.assign(server.settings, { 'turn.urls': `turn:${server.host}:3478`, 'turn.secret': file });
  const [coturn] = await Promise.all([startCoturn(server, secret), server.restart()]);
  for (const device of [alice, bob]) {
    await device.engine.connect();
    await device.waitUntilOnline();
  }

  let requests = 0;
  alice.context.on('request', (request) => (requests += +request.url().endsWith('/calls/relay')));

  await test.step('audio and video flow through the relay', async () => {
    // Simulates a slow network. The delay exceeds RELAY_TIMEOUT_MS (app/calls/state.ts).
    let delayed = 0;
    await bob.context.route('**/calls/relay', async (route) => {
      delayed++;
      await new Promise((resolve) => setTimeout(resolve, 5000));
      await route.continue().catch(() => {}); // A repeated request is canceled meanwhile.
    });
    await press(alice, 'Try again');
    await answer(bob);
    expect(delayed).toBeGreaterThan(0);
    await bob.context.unroute('**/calls/relay');
    await expectMedia([alice, bob], ['bytes', 'energy', 'frames']);
    for (const device of [alice, bob])
      expect((await statsOf(device)).path).toEqual(['relay', 'relay']);
    expect(requests).toBe(1);
  });

  await test.step('an ICE restart recovers from a crash of the relay', async () => {
    const { iceUser } = await statsOf(bob);
    await coturn.kill();
    await expect(screen(alice)).toContainText('Reconnecting', { timeout: 30_000 });
    await startCoturn(server, secret);
    await expectMedia([alice, bob], ['bytes', 'frames']);
    expect(await statsOf(bob)).toMatchObject({ path: ['relay', 'relay'] });
    expect((await statsOf(bob)).iceUser).not.toBe(iceUser);
  });

  await test.step("the peer's restarts do not exhaust the rate limit of credentials", async () => {
    const { id } = (await bob.engine.getConversation({ conversation: alice.id })).last!;
    const before = requests;
    for (let i = 0; i < 4; i++) {
      const { iceUser } = await statsOf(bob);
      const restart = async () => {
        await bob.engine.sendCallData({ id, text: '[{"type":"restart"}]' });
        return (await statsOf(bob)).iceUser;
      };
      await expect.poll(restart, POLL).not.toBe(iceUser);
    }
    expect(requests - before).toBeLessThan(3);
  });
});
