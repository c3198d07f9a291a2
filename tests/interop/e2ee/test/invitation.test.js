// Tests group invite links and encrypted titles.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toHex } from '../bytes.js';
import * as invitation from '../invitation.js';
import { fromHex, golden, id } from './golden.js';

const vector = golden('invitation');
const invite = { group: id(vector.group), seed: fromHex(vector.seed),
  changeHash: fromHex(vector.made), title: vector.title };

test('invite links and encrypted titles match the golden vectors', () => {
  assert.equal(invitation.invitationText(invite), vector.invitation);
  assert.deepEqual(invitation.readInvitation(vector.invitation), invite);
  const key = fromHex(vector.titleKey);
  const encrypted = invitation.encryptTitle(key, invite.group, invite.title);
  assert.equal(toHex(encrypted), vector.sealedTitle);
  assert.equal(invitation.titleMatches(encrypted, key, invite.group, invite.title), true);
  assert.equal(invitation.titleMatches(encrypted, key, invite.group, 'another'), false);
});

test('malformed invite links are rejected', () => {
  const { length } = invitation.invitationText({ ...invite, title: '' });
  for (let end = 0; end < length; end++) {
    assert.throws(() => invitation.readInvitation(vector.invitation.slice(0, end)),
      { code: 'malformed' });
  }
  const mutations = { 'group/1/': 'group/2/', '/1/j': '/1/A', BDYW: 'BD*W' };
  const codes = Object.entries(mutations).map(([from, to]) => {
    try {
      return invitation.readInvitation(vector.invitation.replace(from, to));
    } catch ({ code }) {
      return code;
    }
  });
  assert.deepEqual(codes, ['version', 'malformed', 'malformed']);
});

test('an invite key created by a different change is detected', () => {
  const data = invitation.inviteKeyPair(invite).publicKey;
  const hash = new Uint8Array(32);
  hash.set(invite.changeHash);
  assert.equal(invitation.hashMismatch(invite, { action: 'link', data, hash }), false);
  assert.equal(invitation.hashMismatch(invite, { action: 'link', data, hash: data }), true);
  assert.equal(invitation.hashMismatch(invite, { action: 'link', data: hash, hash: data }), false);
});
