# What the route tables of rest_*.c cannot say: docs/reference/openapi.yaml is made of both
# (tools/dev/apidoc.py, `make docs`).  A route that stands in one of them only is an error.
#
# Shapes: u32, u53, bool, text, id (16 hex digits), bytes (base64url); [x] a list; a map of
# members, "name?" may be missing, "*" any name; a capital letter: a shape of `shapes`, or
# a frame of base/proto/wire.tbl.
#
# `refuses`: the problems of a route beside those that all have (tools/dev/apidoc.py); they
# are rows of services/status.tbl, or of `problems` where the gateway says them itself.
# `etag`: it has one, and If-None-Match or If-Match.
# `again`: what comes of a POST whose answer was lost and that is sent again; `key`: it is
# the same one where both have one Idempotency-Key.
# `fields`: what the request's head has, with examples; `says`: what the answer's has; `raw`:
# the type of a body that is no JSON, its example in `example`.  `also`: other good answers.
# `or`: what does as well as a token.
#
# The routes stand in the order in which tests/scenario/test_contracts.py sends their
# examples to a server.  $name in an example is a value of `samples`; the test has a live
# one for each.

samples:
  account: 4f0c9a1be2d37715
  auth_key: 6jyJhZzq6NEVvNWjsWWbcoK3LVyVrIjPEcZ5VVpbRfk
  change: pAEbgAAAAAAAAAECAQ
  code: "492017"
  device: 2
  element: YJoK5owVo89pA3ZkYTB-XIuy-V5-ZVDh_6LcmeQSgDw
  group: 8d21c07be94f5a36
  hash: n4bQgYhMfWWaL-qgxVrQFaO_TxsrC4Is0V1sFbDwCgg
  media: 3f0c1d52a7e64b8e9d2a7c51f08b6e44
  picture: 91b7e20c44d84f1aa3c95be7d01f6a83
  identity: 11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo
  keys: AgEBAAAA
  link: YHzq1mVBTK2c0y1vS1n3Xw
  list: pgEbTwyaG-LTdxU
  mid: YHzq1mVBTK2c0y1vS1n3Xw
  next_change: pAEbgAAAAAAAAAECAg
  next: n4bQgYhMfWWaL-qgxVrQFaO_TxsrC4Is0V1sFbDwCgg
  number: +46 70 123 45 67
  offset: 3
  own_account: 03d5a2f19c84be60
  p256dh: BCVxsr7N_eNgVRqvHtD0zTZsEc6-VV-JvLexhqUzORcxaOzi6-AYWXvTBHm4bjyPjs7Vd8pZGH6SRpkNtoIAiw4
  prefix: "011010"
  present: q1ZwUeIJYH0n2mVQ8b6qvYHjvYqDk1o4pS0m3n7b9wE
  push_auth: BTBZMqHH6r4Tts7J_aSIgg
  refresh: n4bQgYhMfWWaL-qgxVrQFaO_TxsrC4Is0V1sFbDwCgg
  signature: c2lnbmVkIGJ5IHRoZSBkZXZpY2UncyBhdXRoIGtleQ
  verification: AbWk3Zt0d2Jv
  other_verification: Ac9xQ1mKp0Tz
  xwing: eHdpbmcga2V5

shapes:
  Contact: {account: id, accepted: bool, blocked: bool}
  Token: {account: id, device: u32, token: text, expires_in: u32}
  Prekeys: {onetime: u32, kem: u32, onetime_id: u32, kem_id: u32, signed: {"*": u32}, last_resort: u32}
  Epoch: {epoch: u32}
  GroupEpoch: {group: id, gepoch: u32}
  Settings: {"receipts?": bool, "presence?": bool, "requests?": bool, "discovery?": bool}

problems:
  subprotocol: [400, No subprotocol in common]
  token-missing: [401, The token was refused]
  token-expired: [401, The token was refused]
  token-invalid: [401, The token was refused]
  signature-required: [403, The request needs a device signature]
  no-device-key: [403, The device has no key to sign with]
  no-log: [404, This cluster signs no key log]
  no-media: [404, This cluster takes no files]
  no-pictures: [404, This server has no quipu-image]
  method-not-allowed: [405, The resource has no such method]
  length-required: [411, A body needs a Content-Length]
  media-type: [415, The body is not JSON]
  url-signature: [403, The URL was not signed here]
  url-expired: [403, The URL has expired]
  no-carrier: [409, This cluster wakes no such devices]
  upload-offset: [409, The upload is elsewhere]
  tus-version: [412, "Tus-Resumable: 1.0.0 is needed"]
  range: [416, The object has no such bytes]
  picture: [422, No picture that is taken]
  digest: [422, The bytes have another digest than was promised]
  upload-locked: [423, Somebody else is writing this upload]
  checksum: [460, The part has another checksum]
  not-reachable: [422, The number gets no messages]
  challenge-required: [428, Something is to be solved first]
  upgrade-required: [426, This is a WebSocket of version 13]
  internal: [500, Internal error]
  busy: [503, Too much is under way]
  disk-refused: [503, Peers know another disk of this node]
  draining: [503, The server is going away]
  no-leader: [503, "Some shard has no leader, or a replica is faulty"]
  unavailable: [503, The shard has no leader to answer]

routes:
  GET /livez: {does: The process turns its loop, type: text/plain}
  GET /readyz:
    does: Every shard has a leader
    type: text/plain
    refuses: [no-leader, disk-refused, draining]
  GET /metrics: {does: "Figures for Prometheus, on this machine or its network", type: text/plain, refuses: [forbidden]}
  GET /.well-known/jwks.json:
    does: Public keys of the tokens
    type: application/jwk-set+json
    answer: {keys: [{"*": text}]}
  GET /v1/stream:
    does: "The WebSocket, see asyncapi.yaml"
    status: 101
    refuses: [subprotocol, forbidden, upgrade-required, draining]

  POST /v1/verification:
    does: Begin to verify a phone number
    again: Another beginning; nothing is kept of either
    body: {number: text}
    example: {number: $number}
    status: 201
    answer: {id: text, country: text, expires_in: u32}
    refuses: [not-found, rate]
  POST /v1/verification/{verification}/code:
    does: Send a code to the number
    again: Another code, which counts in place of the one before; it takes another permit
    body: {"locale?": text, "answer?": text}
    example: {locale: en}
    status: 202
    answer: {expires_in: u32, length: u32}
    refuses: [not-found, rate, not-reachable, challenge-required, unavailable]
  PUT /v1/verification/{verification}/code:
    does: Say the code
    body: {code: text}
    example: {code: $code}
    answer: {verified: bool, expires_in: u32}
    refuses: [not-found, rate, wrong-code]
  POST /v1/accounts:
    does: Register the verified number
    again: The same account and device, for the same keys and verification
    body: {verification: text, identity: bytes, auth_key: bytes, refresh: bytes, "lock?": bytes}
    example: {verification: $verification, identity: $identity, auth_key: $auth_key, refresh: $refresh}
    status: 201
    answer: Token
    refuses: [not-found, rate, not-verified, superseded, exists, gone, registration-lock]
  POST /v1/tokens/refresh:
    does: A new access token, and the next refresh token
    again: Another token, as long as the next refresh has not come
    body: {account: id, device: u32, present: bytes, next: bytes, signature: bytes}
    example: {account: $own_account, device: 1, present: $present, next: $next, signature: $signature}
    answer: {token: text, expires_in: u32}
    refuses: [token-invalid, device-removed, rate]
  PUT /v1/accounts/me/lock:
    does: Set the registration lock, or take it away
    body: {"salt?": bytes, "lock?": bytes}
    example: {}
    status: 204
    refuses: [forbidden, not-found]
  PUT /v1/accounts/me/number:
    does: Move the account to another verified number
    body: {verification: text}
    example: {verification: $other_verification}
    status: 204
    refuses: [forbidden, not-found, not-verified, exists]
  POST /v1/devices/link:
    does: A new device offers itself
    again: Another offer; the one before ends by itself
    body: {xwing: bytes, identity: bytes, auth_key: bytes, refresh: bytes}
    example: {xwing: $xwing, identity: $identity, auth_key: $auth_key, refresh: $refresh}
    status: 201
    answer: {id: text, expires_in: u32}
    refuses: [exists, rate]
  GET /v1/devices/link/{link}:
    does: The offer, and once it was let in its account
    query: {wait: u32}
    answer: {xwing: bytes, identity: bytes, auth_key: bytes, expires_in: u32, "account?": id, "device?": u32, "sealed?": bytes}
    refuses: [not-found, rate, unavailable]
  PUT /v1/devices/link/{link}:
    does: The primary device lets the new one in
    body: {"sealed?": bytes}
    example: {sealed: c2VhbGVk}
    answer: {device: u32}
    refuses: [forbidden, not-found, exists, too-many-devices, rate]

  GET /v1/account:
    does: The device of the token and its inbox
    answer: {account: id, device: u32, epoch: u32, shard: u32, n: u53, oldest: u53, cursor: u53, devices: [u32]}
  PUT /v1/devices/list:
    does: Publish the account's next signed device list
    body: {list: bytes}
    example: {list: $list}
    answer: Epoch
    refuses: [storage-quota,
              list-epoch, device-mismatch, identity, signature, rate, group-busy]
  GET /v1/devices:
    does: All devices of the account
    answer: {epoch: u32, "list?": bytes, devices: [{device: u32, listed: bool, cursor: u53, created: text}]}
  PUT /v1/keys:
    does: Publish prekeys of the token's device
    body: {keys: bytes}
    example: {keys: $keys}
    answer: Prekeys
    refuses: [not-listed, signature, rate]
  GET /v1/keys/count: {does: How many prekeys are left, answer: Prekeys}
  POST /v1/keys/check:
    does: Which contacts have another list than the one that is known
    again: It changes nothing
    body: {contacts: {"*": bytes}}
    example: {contacts: {$account: $hash}}
    answer: {changed: [{account: id, epoch: u32, "hash?": bytes}]}
  GET /v1/keys/{account}:
    does: Device lists and bundles without one-time keys
    query: {from: u32}
    answer: {epoch: u32, lists: [bytes], "next?": u32, bundles: [bytes], empty: [u32]}
    refuses: [unknown-recipient]
  POST /v1/keys/{account}/take:
    does: Bundles with one-time keys, each given once
    again: key
    body: {"devices?": [u32], "suites?": [u32]}
    example: {suites: [2, 1]}
    answer: {epoch: u32, bundles: [bytes], empty: [u32]}
    refuses: [unknown-recipient, prekeys-empty]

  GET /v1/transparency/search:
    does: The newest device list of an account, with the proof that everybody is shown the same
    query: {account: id, from: u53}
    ask: {account: $account, from: 0}
    answer: {head: text, key: bytes, proof: bytes, lists: [bytes]}
    refuses: [no-log, not-found, rate]
  GET /v1/transparency/monitor:
    does: Every device list that an account ever published, each with its proof, newest first
    query: {account: id, size: u53, from: u53}
    ask: {account: $account}
    answer: {entries: [{index: u53, entry: bytes, hashes: [bytes]}], next: u53}
    refuses: [no-log, not-found, rate]
  GET /v1/transparency/head:
    does: The signed head of a shard's key log
    query: {shard: u32}
    answer: {head: text, key: bytes, shards: u32}
    refuses: [no-log, not-found, rate, unavailable]
  GET /v1/transparency/consistency:
    does: Proof that the log of one size begins with that of another
    query: {shard: u32, from: u53, to: u53}
    answer: {from: u53, size: u53, root: bytes, hashes: [bytes]}
    refuses: [no-log, not-found, rate, unavailable]
  GET /v1/transparency/entries:
    does: The entries of a shard's key log, from an index on
    query: {shard: u32, from: u53}
    answer: {entries: [bytes], size: u53}
    refuses: [no-log, not-found, rate, unavailable]

  PUT /v1/messages/{account}:
    does: Send a message; durable on a majority when this is answered
    body: Send
    example: {seq: 1, after: 0, mid: $mid, seen: 0, class: 2, body: aGVsbG8, list: 1, keys: [{device: 1, kind: 2, bytes: AgoQ}]}
    answer: Ack
    refuses: [clock, storage-quota, unknown-recipient, seq-conflict, settled, gap, device-mismatch, device-stale, mailbox-full, rate, busy]
  GET /v1/sync:
    does: A page of the inbox
    query: {cursor: u53, before: u53, limit: u32, wait: u32}
    answer: Page
  POST /v1/sync/ack:
    does: Everything up to cursor is stored by the device
    again: It changes nothing more
    body: Recv
    example: {cursor: 0}
    status: 204
    refuses: [ahead, not-found]

  POST /v1/groups:
    does: Create a group by a signed change
    again: The same answer, for the same signed change
    body: {change: bytes, "seen?": u53}
    example: {change: $change, seen: 0}
    status: 201
    answer: GroupEpoch
    refuses: [clock, storage-quota, forbidden, unknown-recipient, exists, member, group-full, signature, rate]
  GET /v1/groups/{group}:
    does: The group's state, for its members
    answer: {group: id, gepoch: u32, rules: u32, timer: u32, hash: bytes, title: bytes, members: [{account: id, role: text, "unapproved?": bool}]}
    refuses: [not-found]
  POST /v1/groups/{group}/changes:
    does: The next signed change
    again: The same answer, for the same signed change
    body: {change: bytes, "seen?": u53}
    example: {change: $next_change, seen: 0}
    answer: GroupEpoch
    refuses: [clock, storage-quota, forbidden, role, link, not-found, unknown-recipient, group-epoch, group-history, group-full, member, no-target, signature, rate, group-busy]
  GET /v1/groups/{group}/changes:
    does: Signed changes from an epoch on
    query: {from: u32, limit: u32}
    answer: {changes: [bytes], next: u53, complete: bool}
    refuses: [not-found]
  PUT /v1/groups/{group}/messages:
    does: Send a message to a group
    body: Send
    example: {seq: 2, after: 0, mid: $mid, seen: 0, class: 1, gepoch: 2, body: aGVsbG8}
    answer: Ack
    refuses: [clock, storage-quota, not-member, role, unknown-recipient, seq-conflict, settled, gap, group-epoch, rate, busy]
  GET /v1/groups/{group}/messages:
    does: The message that a pointer in an inbox stands for
    query: {offset: u53}
    ask: {offset: $offset}
    answer: Deliver
    refuses: [not-found]
  GET /v1/invitations:
    does: Pending group invitations, oldest first
    answer: {invitations: [{group: id, inviter: id}]}
  PUT /v1/invitations/{group}:
    does: Accept a group invitation
    status: 204
    refuses: [not-found, disk-full]
  DELETE /v1/invitations/{group}:
    does: Decline a pending group invitation
    status: 204
    refuses: [not-found]

  PUT /v1/contacts/{account}:
    does: Accept or block an account
    body: {"accepted?": bool, "blocked?": bool}
    example: {accepted: true}
    status: 204
    refuses: [contacts-full]
    etag: true
  GET /v1/contacts:
    does: All accepted and blocked accounts
    answer: {contacts: [Contact]}
    etag: true
  DELETE /v1/contacts/{account}:
    does: A stranger again
    status: 204
    etag: true
  PUT /v1/settings:
    does: "Change the settings, absent is true"
    body: Settings
    example: {receipts: false}
    status: 204
    etag: true
  GET /v1/settings:
    does: The account's settings
    answer: Settings
    etag: true
  GET /v1/push/key:
    does: What browsers must subscribe with to be woken (applicationServerKey)
    answer: {key: bytes}
    refuses: [no-carrier]
  PUT /v1/push:
    does: Where the token's device can be woken when it is not connected
    body: {kind: text, "token?": text, "topic?": text, "sandbox?": bool, "endpoint?": text, "keys?": {p256dh: bytes, auth: bytes}}
    example: {kind: web, endpoint: "https://push.example.org/wpush/v2/gAAAA", keys: {p256dh: $p256dh, auth: $push_auth}}
    status: 204
    refuses: [no-carrier, rate]
  GET /v1/push:
    does: "Since when, and when it was woken last"
    answer: {kind: text, registered: text, "woken?": text}
    refuses: [not-found]
  DELETE /v1/push:
    does: It is not woken any more
    status: 204
    refuses: [rate]
  POST /v1/discovery/evaluate:
    does: Evaluate blinded phone numbers (RFC 9497, ristretto255-SHA512, mode OPRF)
    again: The same answer; it takes as many permits
    body: {elements: [bytes]}
    example: {elements: [$element]}
    answer: {elements: [bytes]}
    refuses: [not-found, rate]
  GET /v1/discovery/{prefix}:
    does: Numbers whose tags begin with these bits; without entries, ask for more bits
    answer: {bits: u32, "entries?": bytes}
    refuses: [not-found, rate]
  PUT /v1/profile:
    does: Keep a sealed profile
    body: {profile: bytes}
    example: {profile: c2VhbGVk}
    status: 204
    etag: true
  GET /v1/profile:
    does: The own sealed profile
    answer: {profile: bytes}
    refuses: [not-found, rate]
    etag: true
  GET /v1/profile/{account}:
    does: Another's sealed profile
    answer: {profile: bytes}
    refuses: [not-found, rate]
    etag: true
  PUT /v1/state:
    does: Keep the sealed state for new devices
    body: {state: bytes}
    example: {state: c2VhbGVk}
    status: 204
    refuses: [changed-meanwhile, rate]
    etag: true
  GET /v1/state:
    does: The sealed state
    answer: {state: bytes}
    refuses: [not-found, changed-meanwhile]
    etag: true

  DELETE /v1/devices/{device}:
    does: Remove a device
    status: 204
    refuses: [forbidden, not-found]
  DELETE /v1/tokens: {does: Remove the device that calls, status: 204}
  DELETE /v1/accounts/me:
    does: Erase the account for ever
    status: 204
    refuses: [forbidden, held]

  OPTIONS /v1/media:
    does: What this server can of tus 1.0.0
    status: 204
    says: [Tus-Version, Tus-Extension, Tus-Max-Size, Tus-Checksum-Algorithm]
    refuses: [no-media]
  POST /v1/media:
    does: Begin an upload, whose URL is in Location; with `ticket` one that needs no token
    again: key
    query: {ticket: u32}
    fields:
      Tus-Resumable: 1.0.0
      Upload-Length: "5"
      Upload-Metadata: digest LPJNul+wow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ=
    status: 201
    says: [Location, Upload-Offset, Upload-Expires]
    refuses: [no-media, gone, tus-version, length-required, too-large, media-type, media-quota, upload-locked, digest, checksum, rate, disk-full]
  PATCH /v1/media/{media}:
    does: The bytes from Upload-Offset on
    or: a ticket
    query: {by: text, expires: u53, sig: text}
    fields: {Tus-Resumable: 1.0.0, Upload-Offset: "0"}
    raw: application/offset+octet-stream
    example: hello
    status: 204
    says: [Upload-Offset]
    refuses: [no-media, token-missing, token-expired, token-invalid, device-removed, url-signature, url-expired, not-found, gone, tus-version, length-required, upload-offset, too-large, media-type, upload-locked, digest, checksum, disk-full, unavailable]
  HEAD /v1/media/{media}:
    does: How far an upload is (with Tus-Resumable and a token, or a ticket); else as GET
    or: a signed URL
    query: {by: text, expires: u53, sig: text}
    fields: {Tus-Resumable: 1.0.0}
    says: [Upload-Offset, Upload-Length]
    refuses: [no-media, token-missing, token-expired, token-invalid, device-removed, url-signature, url-expired, not-found, gone, tus-version, upload-locked, digest, disk-full, unavailable]
  POST /v1/media/{media}/url:
    does: A URL that needs no token for a while
    again: Another URL
    answer: {url: text, expires_in: u32}
    refuses: [no-media, not-found, rate]
  GET /v1/media/{media}:
    does: The object, or a range of it; or 302 to where it lies, unless `here` is 1
    or: a signed URL
    etag: true
    query: {expires: u53, sig: text, here: u32}
    type: application/octet-stream
    also: {206: The bytes that Range asks for, 302: It is at Location}
    refuses: [no-media, token-missing, token-expired, token-invalid, device-removed, url-signature, url-expired, not-found, if-match, range, rate, unavailable]
  DELETE /v1/media/{media}:
    does: An upload or an object of one's own goes
    status: 204
    refuses: [no-media, not-found]

  POST /v1/pictures:
    does: A picture that everybody may see; it is made anew, and nothing else of it is kept
    again: key
    raw: image/gif
    example: "GIF89a\x02\0\x01\0\x80\0\0\xff\0\0\0\0\xff,\0\0\0\0\x02\0\x01\0\0\x02\x02D\n\0;"
    status: 201
    says: [Location]
    answer: {id: text, width: u32, height: u32, blurhash: text, thumbnail: bytes}
    refuses: [no-media, no-pictures, gone, length-required, media-type, too-large, picture, media-quota, upload-locked, rate, busy, disk-full]
  GET /v1/pictures/{picture}:
    does: The picture, for whoever knows its id
    etag: true
    type: image/webp
    also: {206: The bytes that Range asks for, 302: It is at Location}
    refuses: [no-media, not-found, if-match, range, rate, unavailable]
