// The key agreement that starts a session with a device that may be offline.
//
// Suite 1 is X3DH as used by OMEMO 2. Suite 2 follows PQXDH and adds an ML-KEM-768 secret,
// which protects recorded traffic against future quantum computers. With initiator A and
// responder B:
//
//   DH1 = DH(IK_A, SPK_B)    DH2 = DH(EK_A, IK_B)
//   DH3 = DH(EK_A, SPK_B)    DH4 = DH(EK_A, OPK_B)
//   root key = HKDF(32 bytes of 0xFF | DH1 | DH2 | DH3 | [DH4] | [KEM secret])

import { bigEndian, concat } from './bytes.js';
import { CLASSIC, HYBRID, publicOf, secretsFor } from './prekey.js';
import { dh, dhPair, dhPublicOf, dhSecretOf, hkdf, kemDecapsulate, kemEncapsulate,
  randomBytes, sha256, wipe, ZEROS } from './primitives.js';
import * as ratchet from './ratchet.js';

const INFO = {
  [CLASSIC]: 'OMEMO X3DH',
  [HYBRID]: 'Quipu_CURVE25519_SHA-256_ML-KEM-768',
};

function deriveRootKey(suite, secrets) {
  const ikm = concat(new Uint8Array(32).fill(0xff), ...secrets);
  const root = hkdf(ZEROS, ikm, INFO[suite], 32);
  wipe(ikm, ...secrets);
  return root;
}

/** Builds the associated data that every MAC of the session covers. The initiator `a` and the
 * responder `b` are {account, device, ik: public key}. */
export function associatedData(suite, a, b, kem) {
  if (suite === CLASSIC) return concat(a.ik, b.ik);
  const encodeParty = ({ ik, account, device }) =>
    [ik, bigEndian(account, 8), bigEndian(device, 4)];
  return concat([HYBRID], ...encodeParty(a), ...encodeParty(b), sha256(kem));
}

const publicIdentity = ({ account, device, ik }) => ({ account, device, ik: ik.publicKey });

/** Returns {state, exchange}: the ratchet, and the key exchange that accompanies its messages
 * until the first reply. The bundle must have passed checkBundle(). */
export function initiate(device, peer, { spk, opk, kem }, random = randomBytes) {
  const suite = spk.kind;
  const ek = dhPair(random);
  const identity = dhSecretOf(device.ik.secretKey);
  const secrets = [
    dh(identity, spk.publicKey), dh(ek.secretKey, dhPublicOf(peer.ik)),
    dh(ek.secretKey, spk.publicKey), ...opk ? [dh(ek.secretKey, opk.publicKey)] : [],
  ];
  const exchange = {
    opkId: opk?.id ?? 0, spkId: spk.id, ik: device.ik.publicKey, ek: ek.publicKey,
  };
  if (suite === HYBRID) {
    const { ciphertext, sharedSecret } = kemEncapsulate(kem.publicKey, random);
    secrets.push(sharedSecret);
    Object.assign(exchange, { kemId: kem.id, kemCt: ciphertext });
  }
  wipe(identity, ek.secretKey);
  const ad = associatedData(suite, publicIdentity(device), peer, kem?.publicKey);
  return { state: ratchet.initiate(deriveRootKey(suite, secrets), ad, spk.publicKey), exchange };
}

/** Returns the responder's ratchet. The caller must have compared `peer.ik` with the exchange.
 * The shared secret is confirmed only when the first MAC verifies. */
export function respond(device, prekeys, peer, suite, exchange) {
  const { spk, opk, kem } = secretsFor(prekeys, suite, exchange);
  const { ek } = exchange;
  const identity = dhSecretOf(device.ik.secretKey);
  const secrets = [
    dh(spk.secret, dhPublicOf(peer.ik)), dh(identity, ek), dh(spk.secret, ek),
    ...opk ? [dh(opk.secret, ek)] : [],
    ...kem ? [kemDecapsulate(kem.secret, exchange.kemCt)] : [],
  ];
  wipe(identity);
  const ad = associatedData(suite, peer, publicIdentity(device), kem && publicOf(kem));
  const own = { publicKey: publicOf(spk), secretKey: spk.secret };
  return ratchet.respond(deriveRootKey(suite, secrets), ad, own);
}
