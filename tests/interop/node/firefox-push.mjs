// Starts Firefox on a page that subscribes to Web Push, and acts as the browser's push service
// with a minimal subset of Mozilla's autopush protocol.
//
// usage: node firefox-push.mjs FIREFOX PROFILE_DIR VAPID_KEY     (the key is base64url)
// Prints {"endpoint", "p256dh", "auth"}, then {"read": the payload that the service worker
// received} and {"ack": Firefox's status code}. Code 100 means decrypted and delivered.
import { spawn } from 'node:child_process';
import crypto from 'node:crypto';
import fs from 'node:fs';
import http from 'node:http';
import { WebSocketServer } from 'ws';

const [firefox, profileDir, key] = process.argv.slice(2);
const print = (value) => console.log(JSON.stringify(value));

// Runs in the page.
async function subscribe(vapid) {
  const report = (value) => fetch('/report', { method: 'POST', body: JSON.stringify(value) });
  try {
    await navigator.serviceWorker.register('/worker.js');
    const worker = await navigator.serviceWorker.ready;
    await fetch('/hello'); // Firefox drops a subscription made before its push handshake
    const bytes = Uint8Array.from(atob(vapid.replace(/-/g, '+').replace(/_/g, '/')),
      (c) => c.charCodeAt(0));
    const s = await worker.pushManager.subscribe(
      { userVisibleOnly: true, applicationServerKey: bytes });
    const { endpoint, keys } = s.toJSON();
    await report({ endpoint, ...keys });
  } catch (e) {
    await report({ error: String(e) });
  }
}

const WORKER = `self.addEventListener('push', (e) => e.waitUntil(Promise.all([
  fetch('/report', { method: 'POST', body: JSON.stringify({ read: e.data.json() }) }),
  self.registration.showNotification('New message')])));`;
const PAGES = {
  '/': ['text/html', `<!doctype html><title>push</title><script>(${subscribe})("${key}")</script>`],
  '/worker.js': ['text/javascript', WORKER],
};

let browser;
let onHello;
const hello = new Promise((resolve) => { onHello = resolve; });
const server = http.createServer(async (req, res) => {
  const parts = [];
  for await (const part of req) parts.push(part);
  const body = Buffer.concat(parts);
  if (req.url === '/report') {
    print(JSON.parse(body));
    res.writeHead(204).end();
  } else if (req.url === '/hello') {
    await hello;
    res.writeHead(204).end();
  } else if (req.method === 'POST') {
    browser.send(JSON.stringify({ messageType: 'notification', channelID: req.url.slice(4),
      version: crypto.randomUUID(), data: body.toString('base64url'),
      headers: { encoding: req.headers['content-encoding'] } }));
    res.writeHead(201, { location: '/m/1' }).end();
  } else if (PAGES[req.url]) {
    res.writeHead(200, { 'content-type': PAGES[req.url][0] }).end(PAGES[req.url][1]);
  } else {
    res.writeHead(404).end();
  }
});

const handlers = {
  hello: () => ({ messageType: 'hello', status: 200, use_webpush: true,
    uaid: crypto.randomBytes(16).toString('hex') }),
  register: (m) => ({ messageType: 'register', status: 200, channelID: m.channelID,
    pushEndpoint: `http://127.0.0.1:${server.address().port}/wp/${m.channelID}` }),
  unregister: (m) => ({ ...m, status: 200 }),
};

new WebSocketServer({ server }).on('connection', (socket) => {
  browser = socket;
  socket.on('message', (data) => {
    const m = JSON.parse(data);
    if (m.messageType === 'hello') onHello();
    if (m.messageType === 'ack') for (const u of m.updates) print({ ack: u.code });
    const response = handlers[m.messageType]?.(m);
    if (response) socket.send(JSON.stringify(response));
  });
});

server.listen(0, '127.0.0.1', () => {
  const { port } = server.address();
  const prefs = {
    'dom.push.serverURL': `ws://127.0.0.1:${port}/`,
    'dom.push.testing.allowInsecureServerURL': true,
    'dom.push.connection.enabled': true,
    'permissions.default.desktop-notification': 1,
    'browser.shell.checkDefaultBrowser': false,
    'browser.aboutwelcome.enabled': false,
    'datareporting.policy.dataSubmissionEnabled': false,
    'network.proxy.type': 0,
  };
  fs.mkdirSync(profileDir, { recursive: true });
  fs.writeFileSync(`${profileDir}/user.js`, Object.entries(prefs).map(
    ([name, value]) => `user_pref(${JSON.stringify(name)}, ${JSON.stringify(value)});\n`).join(''));
  const child = spawn(firefox, ['--headless', '--no-remote', '--profile', profileDir,
    `http://127.0.0.1:${port}/`], { stdio: ['ignore', 'ignore', 'inherit'] });
  process.on('SIGTERM', () => { child.once('exit', () => process.exit(0)); child.kill(); });
});
