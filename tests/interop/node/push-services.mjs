// Mock APNs, FCM and Web Push services on one HTTP/2 TLS port. They validate signatures, headers,
// sizes and payloads as the real services do. A test can request any documented error by using
// its name (for Web Push, its status) as the device token.
//
// usage: node push-services.mjs CERT KEY APNS.json GOOGLE.json
//   APNS.json    {"key": public PEM, "kid", "team", "topic"}
//   GOOGLE.json  {"key": public PEM, "kid", "email", "project"}
// Prints {"port", "p256dh", "auth"}, then one line for each accepted notification.
// GET /seen returns the number of responses for each status.
import crypto from 'node:crypto';
import fs from 'node:fs';
import http2 from 'node:http2';
import ece from 'http_ece';

const [certFile, keyFile, appleFile, googleFile] = process.argv.slice(2);
const apple = JSON.parse(fs.readFileSync(appleFile, 'utf8'));
const google = JSON.parse(fs.readFileSync(googleFile, 'utf8'));
const quiet = process.env.QUIET === '1';
const browser = crypto.createECDH('prime256v1');
browser.generateKeys();
const auth = crypto.randomBytes(16);
const statusCounts = {};
const now = () => Date.now() / 1000;

class HttpError extends Error {
  constructor(status, reason, extra = {}) {
    super(reason);
    Object.assign(this, { status, reason, extra });
  }
}

// ---- JWT verification, cached by token

const verifiedTokens = new Map();

function verifyJwt(text, key, alg) {
  if (verifiedTokens.has(text)) return verifiedTokens.get(text);
  const parts = String(text).split('.');
  if (parts.length !== 3) return null;
  const [header, claims] = parts.slice(0, 2).map(
    (p) => JSON.parse(Buffer.from(p, 'base64url').toString()));
  const valid = header.alg === alg && crypto.verify(
    'sha256', `${parts[0]}.${parts[1]}`, { key, dsaEncoding: 'ieee-p1363' },
    Buffer.from(parts[2], 'base64url'));
  const result = valid ? { header, claims } : null;
  verifiedTokens.set(text, result);
  return result;
}

// ---- APNs: developer.apple.com, "Handling notification responses from APNs"

const APNS_ERRORS = {
  BadCollapseId: 400, BadDeviceToken: 400, BadExpirationDate: 400, BadMessageId: 400,
  BadPriority: 400, BadTopic: 400, DeviceTokenNotForTopic: 400, DuplicateHeaders: 400,
  IdleTimeout: 400, InvalidPushType: 400, MissingDeviceToken: 400, MissingTopic: 400,
  PayloadEmpty: 400, TopicDisallowed: 400, BadCertificate: 403,
  BadCertificateEnvironment: 403, ExpiredProviderToken: 403, Forbidden: 403,
  InvalidProviderToken: 403, MissingProviderToken: 403, UnrelatedKeyIdInToken: 403,
  BadEnvironmentKeyIdInToken: 403, BadPath: 404, MethodNotAllowed: 405, ExpiredToken: 410,
  Unregistered: 410, PayloadTooLarge: 413, TooManyProviderTokenUpdates: 429,
  TooManyRequests: 429, InternalServerError: 500, ServiceUnavailable: 503, Shutdown: 503,
};
const PUSH_TYPES = ['alert', 'background', 'location', 'voip', 'complication', 'fileprovider',
  'mdm', 'liveactivity', 'pushtotalk', 'widgets', 'controls'];
const appleKey = crypto.createPublicKey(apple.key);

function apnsError(reason, extra) {
  return new HttpError(APNS_ERRORS[reason], reason, extra);
}

function checkApnsToken(h, session) {
  const [scheme, text] = (h.authorization ?? '').split(' ');
  if (!text || scheme.toLowerCase() !== 'bearer') throw apnsError('MissingProviderToken');
  const token = verifyJwt(text, appleKey, 'ES256');
  if (!token || token.header.kid !== apple.kid || token.claims.iss !== apple.team ||
      !Number.isInteger(token.claims.iat)) throw apnsError('InvalidProviderToken');
  if (Math.abs(now() - token.claims.iat) > 3600) throw apnsError('ExpiredProviderToken');
  session.tokens ??= new Set();
  session.tokens.add(text);
  if (session.tokens.size > 2) throw apnsError('TooManyProviderTokenUpdates');
}

function checkApnsHeaders(h) {
  const type = h['apns-push-type'];
  const priority = h['apns-priority'] ?? '10';
  if (!PUSH_TYPES.includes(type)) throw apnsError('InvalidPushType');
  if (!['1', '5', '10'].includes(priority)) throw apnsError('BadPriority');
  if (type === 'background' && priority === '10') throw apnsError('BadPriority');
  if (!h['apns-topic']) throw apnsError('MissingTopic');
  if (h['apns-topic'] !== apple.topic) throw apnsError('TopicDisallowed');
  if (!/^\d+$/.test(h['apns-expiration'] ?? '0')) throw apnsError('BadExpirationDate');
  if (Buffer.byteLength(h['apns-collapse-id'] ?? '') > 64) throw apnsError('BadCollapseId');
  if (!/^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/.test(
    h['apns-id'] ?? crypto.randomUUID())) throw apnsError('BadMessageId');
  return type;
}

function parseApnsPayload(type, body) {
  if (!body.length) throw apnsError('PayloadEmpty');
  if (body.length > 4096) throw apnsError('PayloadTooLarge');
  const payload = JSON.parse(body);
  const { aps } = payload;
  if (typeof aps !== 'object') throw apnsError('PayloadEmpty');
  if (type === 'background' &&
      (aps['content-available'] !== 1 || aps.alert || aps.badge || aps.sound)) {
    throw apnsError('InvalidPushType');
  }
  return payload;
}

function onApns(h, path, body, session) {
  const device = path.slice('/3/device/'.length);
  checkApnsToken(h, session);
  if (!/^([0-9a-fA-F]{2})+$/.test(device)) throw apnsError('BadDeviceToken');
  const type = checkApnsHeaders(h);
  const payload = parseApnsPayload(type, body);
  const requested = Buffer.from(device, 'hex').toString('latin1');
  if (APNS_ERRORS[requested] === 410) throw apnsError(requested, { timestamp: 1700000000123 });
  if (APNS_ERRORS[requested]) throw apnsError(requested);
  return { id: h['apns-id'], type, payload };
}

// ---- FCM HTTP v1 and OAuth 2.0

const FCM_ERRORS = {
  INVALID_ARGUMENT: 400, UNREGISTERED: 404, SENDER_ID_MISMATCH: 403, QUOTA_EXCEEDED: 429,
  UNAVAILABLE: 503, INTERNAL: 500, THIRD_PARTY_AUTH_ERROR: 401,
};
const googleKey = crypto.createPublicKey(google.key);
const accessTokens = new Set();
const SCOPE = 'https://www.googleapis.com/auth/firebase.messaging';

function onToken(body, origin) {
  const form = new URLSearchParams(body.toString());
  const token = verifyJwt(form.get('assertion'), googleKey, 'RS256');
  const c = token?.claims;
  if (form.get('grant_type') !== 'urn:ietf:params:oauth:grant-type:jwt-bearer' || !token ||
      token.header.kid !== google.kid || c.iss !== google.email || c.scope !== SCOPE ||
      c.aud !== `${origin}/token` || c.exp - c.iat > 3600 || c.exp < now() ||
      c.iat > now() + 60) {
    return [400, { error: 'invalid_grant', error_description: 'Invalid JWT Signature.' }];
  }
  const text = `ya29.${crypto.randomBytes(40).toString('base64url')}`;
  accessTokens.add(text);
  return [200, { access_token: text, expires_in: 3599, token_type: 'Bearer' }];
}

function onFcm(h, body) {
  if (!accessTokens.has((h.authorization ?? '').replace(/^Bearer /, ''))) {
    throw new HttpError(401, 'UNAUTHENTICATED');
  }
  const { message } = JSON.parse(body);
  if (!message?.token || Object.values(message.data ?? {}).some((v) => typeof v !== 'string') ||
      !['HIGH', 'NORMAL'].includes(message.android?.priority) ||
      !/^\d+s$/.test(message.android?.ttl) || body.length > 4096) {
    throw new HttpError(400, 'INVALID_ARGUMENT');
  }
  if (FCM_ERRORS[message.token]) throw new HttpError(FCM_ERRORS[message.token], message.token);
  return { type: message.android.priority, payload: message.data };
}

function fcmErrorBody(e) {
  return { error: { code: e.status, message: e.reason, status: e.reason, details: [{
    '@type': 'type.googleapis.com/google.firebase.fcm.v1.FcmError', errorCode: e.reason }] } };
}

// ---- Web Push: RFC 8030, 8188, 8291, 8292

const vapidKeys = new Map();

function vapidKey(k) {
  if (!vapidKeys.has(k)) {
    const point = Buffer.from(k, 'base64url');
    if (point.length !== 65 || point[0] !== 4) throw new HttpError(403, 'no key');
    vapidKeys.set(k, crypto.createPublicKey({ format: 'jwk', key: {
      kty: 'EC', crv: 'P-256', x: point.subarray(1, 33).toString('base64url'),
      y: point.subarray(33).toString('base64url') } }));
  }
  return vapidKeys.get(k);
}

function onWeb(h, path, body, origin) {
  const match = /^vapid t=([^, ]+), ?k=([^, ]+)$/.exec(h.authorization ?? '');
  if (!match) throw new HttpError(401, 'no VAPID');
  const token = verifyJwt(match[1], vapidKey(match[2]), 'ES256');
  const c = token?.claims;
  if (!token || c.aud !== origin || !(c.exp > now() && c.exp <= now() + 86400) ||
      !/^(mailto:|https:)/.test(c.sub)) throw new HttpError(403, 'VAPID');
  if (!/^\d+$/.test(h.ttl ?? '')) throw new HttpError(400, 'TTL');
  if (!['very-low', 'low', 'normal', 'high'].includes(h.urgency ?? 'normal') ||
      !/^[A-Za-z0-9_-]{1,32}$/.test(h.topic ?? 'a') ||
      h['content-encoding'] !== 'aes128gcm') throw new HttpError(400, 'fields');
  if (body.length > 4096) throw new HttpError(413, 'too large');
  const status = Number(path.split('/')[2]);
  if (status) throw new HttpError(status, 'requested by the test');
  const text = ece.decrypt(body, { version: 'aes128gcm', privateKey: browser,
    authSecret: auth.toString('base64url') });
  return { type: h.urgency, payload: JSON.parse(text), size: body.length };
}

// ---- Routing

function respond(stream, status, body, headers = {}) {
  statusCounts[status] = (statusCounts[status] ?? 0) + 1;
  stream.respond({ ':status': status, ...headers });
  stream.end(body === undefined ? '' : JSON.stringify(body));
}

function accept(stream, service, notification, status, body, headers) {
  if (!quiet) console.log(JSON.stringify({ service, ...notification }));
  respond(stream, status, body, headers);
}

function route(stream, h, body) {
  const path = h[':path'];
  const origin = `https://${h[':authority']}`;
  if (path === '/seen') return respond(stream, 200, statusCounts);
  if (h[':method'] !== 'POST') throw apnsError('MethodNotAllowed');
  if (path === '/token') return respond(stream, ...onToken(body, origin));
  if (path.startsWith('/wp/')) {
    return accept(stream, 'web', onWeb(h, path, body, origin), 201, undefined,
      { location: `${origin}/m/1` });
  }
  if (path === `/v1/projects/${google.project}/messages:send`) {
    return accept(stream, 'fcm', onFcm(h, body), 200,
      { name: `projects/${google.project}/messages/1` });
  }
  if (!path.startsWith('/3/device/')) throw apnsError('BadPath');
  const notification = onApns(h, path, body, stream.session);
  return accept(stream, 'apns', notification, 200, undefined, { 'apns-id': notification.id });
}

function reject(stream, h, e) {
  const path = h[':path'];
  const headers = e.status === 503 ? { 'retry-after': '7' } : {};
  if (!(e instanceof HttpError)) {
    console.error(e);
    respond(stream, 400, { reason: String(e) });
  } else if (path.startsWith('/v1/')) {
    respond(stream, e.status, fcmErrorBody(e), headers);
  } else {
    respond(stream, e.status, { reason: e.reason, ...e.extra }, headers);
  }
}

const server = http2.createSecureServer(
  { cert: fs.readFileSync(certFile), key: fs.readFileSync(keyFile) });
server.on('stream', (stream, h) => {
  const parts = [];
  stream.on('data', (d) => parts.push(d));
  stream.on('error', () => {});
  stream.on('end', () => {
    try {
      route(stream, h, parts.length === 1 ? parts[0] : Buffer.concat(parts));
    } catch (e) {
      reject(stream, h, e);
    }
  });
});
server.listen(0, '127.0.0.1', () => console.log(JSON.stringify({
  port: server.address().port, p256dh: browser.getPublicKey('base64url'),
  auth: auth.toString('base64url') })));
