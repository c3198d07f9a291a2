// The first message to a device that may be asleep: both sides come to one secret.
//
// Suite 1 is X3DH as OMEMO 2 has it.  Suite 2 has the shape of PQXDH: a secret from
// ML-KEM-768 is mixed in, so that who records today and has a quantum computer later
// still lacks one part.
//
//   initiator A                                     responder B, whose bundle A took
//   DH1 = IK_A, SPK_B   DH2 = EK_A, IK_B   DH3 = EK_A, SPK_B   DH4 = EK_A, OPK_B
//   root = HKDF(FF x 32, DH1, DH2, DH3, [DH4], [KEM secret])

import { bigEndian, concat } from './bytes.js';
import { CLASSIC, HYBRID, publicOf, secretsFor } from './prekey.js';
import { dh, dhPair, dhPublicOf, dhSecretOf, hkdf, kemDecapsulate, kemEncapsulate,
  randomBytes, sha256, wipe, ZEROS } from './primitives.js';
import * as ratchet from './ratchet.js';

const INFO = {
  [CLASSIC]: 'OMEMO X3DH',
  [HYBRID]: 'Quipu_CURVE25519_SHA-256_ML-KEM-768',
};

function rootOf(suite, secrets) {
  const ikm = concat(new Uint8Array(32).fill(0xff), ...secrets);
  const root = hkdf(ZEROS, ikm, INFO[suite], 32);
  wipe(ikm, ...secrets);
  return root;
}

/** What every tag of the session covers besides its message: who talks with whom, the
 * initiator first.  `a` and `b` {account, device, ik: public key}. */
export function associated(suite, a, b, kem) {
  if (suite === CLASSIC) return concat(a.ik, b.ik);
  const side = ({ ik, account, device }) =>
    [ik, bigEndian(account, 8), bigEndian(device, 4)];
  return concat([HYBRID], ...side(a), ...side(b), sha256(kem));
}

const publicSide = ({ account, device, ik }) => ({ account, device, ik: ik.publicKey });

/** {state, exchange}: a ratchet that can send, and what stands beside its messages
 * until the first answer.  The bundle has passed checkBundle(). */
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
  const ad = associated(suite, publicSide(device), peer, kem?.publicKey);
  return { state: ratchet.initiate(rootOf(suite, secrets), ad, spk.publicKey), exchange };
}

/** The other side of it; `peer.ik` was compared with the exchange's.  Only the first
 * tag shows whether both came to the same. */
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
  const ad = associated(suite, peer, publicSide(device), kem && publicOf(kem));
  const own = { publicKey: publicOf(spk), secretKey: spk.secret };
  return ratchet.respond(rootOf(suite, secrets), ad, own);
}
