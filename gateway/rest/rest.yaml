# Describes the REST routes. `make docs` combines this file with the route tables in this
# directory to generate docs/reference/openapi.yaml. Every route must appear in both.
#
# Types are u32, u53, bool, text, id (16 hex digits) and bytes (base64url). [x] is a list. In an
# object, "name?" is optional and "*" is any key. A capitalized name refers to `shapes`, or to a
# frame in base/proto/wire.tbl.
#
# Keys of a route that need explanation:
#   errors    problem types beyond the common ones, from services/status.tbl or `problems`
#   etag      the route supports conditional requests
#   condition like etag, but only while this holds, and the response has no ETag
#   retry     the effect of repeating a POST; "key" if it supports Idempotency-Key
#   raw       the content type of a request body that is not JSON
#   alt_auth  a credential that is accepted instead of an access token
#
# tests/scenario/gateway/test_contracts.py sends the examples to a server in this order. $name refers to
# `samples`, which the test replaces with live values.

samples:
  account: 4f0c9a1be2d37715
  auth_key: 6jyJhZzq6NEVvNWjsWWbcoK3LVyVrIjPEcZ5VVpbRfk
  change: pAEbgAAAAAAAAAECAQ
  code: "492017"
  consumer: archiver
  demo_key: 5c1e8a0f7b2d4e6390a1c4d7e8f2b356
  device: 2
  element: YJoK5owVo89pA3ZkYTB-XIuy-V5-ZVDh_6LcmeQSgDw
  group: 8d21c07be94f5a36
  hash: n4bQgYhMfWWaL-qgxVrQFaO_TxsrC4Is0V1sFbDwCgg
  media: 3f0c1d52a7e64b8e9d2a7c51f08b6e44
  picture: 91b7e20c44d84f1aa3c95be7d01f6a83
  identity: 11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo
  keys: AgEBAAAA
  level: 0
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
  registration_seal: ZW5jcnlwdGVkIHJlZ2lzdHJhdGlvbg
  seal: Rk9mS0x2cTN4WjhhYjJjZA
  shard: 0
  signature: c2lnbmVkIGJ5IHRoZSBkZXZpY2UncyBhdXRoIGtleQ
  tile: 000.p/1
  verification: AbWk3Zt0d2Jv
  other_verification: Ac9xQ1mKp0Tz
  version: 1
  xwing: eHdpbmcga2V5

shapes:
  ShardBounds: {shard: u32, start: u53, end: u53, signed: u53, lamport: u53, renewing: bool}
  Contact: {account: id, accepted: bool, blocked: bool, "since?": u32}
  Token: {account: id, device: u32, token: text, expires_in: u32, "seal?": bytes}
  Prekeys: {onetime: u32, kem: u32, onetime_id: u32, kem_id: u32, signed: {"*": u32}, last_resort: u32}
  Epoch: {epoch: u32}
  GroupEpoch: {group: id, gepoch: u32, "seal?": bytes}
  Settings: {"receipts?": bool, "presence?": bool, "requests?": bool, "discovery?": bool}

problems:
  subprotocol: [400, No supported subprotocol was offered]
  token-missing: [401, The access token is missing]
  token-expired: [401, The access token has expired]
  token-invalid: [401, The token was rejected]
  signature-required: [403, The request needs a device signature]
  no-device-key: [403, The device has no key to sign with]
  no-media: [404, Media is disabled on this cluster]
  no-pictures: [404, Image processing is not installed on this server]
  method-not-allowed: [405, The resource does not support this method]
  length-required: [411, A body needs a Content-Length]
  media-type: [415, The body is not JSON]
  url-signature: [403, The URL signature is invalid]
  url-expired: [403, The URL has expired]
  no-push-provider: [409, This kind of push notification is not available]
  upload-offset: [409, Upload-Offset does not match the upload]
  tus-version: [412, "Tus-Resumable: 1.0.0 is needed"]
  range: [416, The requested range is outside the object]
  picture: [422, The image is invalid or has an unsupported format]
  digest: [422, The uploaded bytes do not match the declared digest]
  upload-locked: [423, Another request is writing to this upload]
  checksum: [460, The body does not match Upload-Checksum]
  not-reachable: [422, The phone number cannot receive SMS]
  challenge-required: [428, The client must solve a challenge first]
  upgrade-required: [426, This resource requires WebSocket version 13]
  internal: [500, Internal error]
  busy: [503, The server is busy]
  bucket: [503, The log cannot be read on node 1]
  damaged: [503, The log cannot be read on node 1]
  degraded: [503, The node is much slower than the others]
  disk-rejected: [503, Peers have rejected this node's disk]
  draining: [503, The server is shutting down]
  no-leader: [503, "The process is starting, or reaches no shard leader"]
  not-cosigned: [503, The witnesses have not cosigned the key log]
  not-signed: [503, No signed checkpoint exists yet]
  unavailable: [503, The shard or a required service is unavailable]
  worker-refused: [503, The log nodes refuse this worker]
  wrong-key: [503, The server has a wrong key file]

routes:
  GET /livez: {summary: Check that the event loop is running, type: text/plain}
  GET /readyz:
    summary: Check that the node can serve clients
    type: text/plain
    errors: [no-leader, degraded, disk-rejected, draining, worker-refused, wrong-key, unavailable]
  GET /metrics: {summary: Get Prometheus metrics (loopback and private networks only), type: text/plain, errors: [forbidden]}
  GET /.well-known/jwks.json:
    summary: Get the public keys that verify access tokens
    type: application/jwk-set+json
    response: {keys: [{"*": text}]}
  GET /v1/server:
    summary: Get the features of this server that a client needs before it has an account
    response: {registration: bool, backup: bool, development: bool}
  POST /v1/demo:
    summary: Get the latest verification code of a demo number (only with web.development)
    retry: Changes nothing
    body: {key: text, number: text}
    example: {key: $demo_key, number: "+12025550101"}
    response: {code: text}
    errors: [not-found, forbidden]
  GET /v1/stream:
    summary: Open a WebSocket session (see asyncapi.yaml)
    status: 101
    errors: [subprotocol, forbidden, upgrade-required, draining]

  POST /v1/verification:
    summary: Start verifying a phone number
    retry: Starts another verification; the server stores neither
    body: {number: text}
    example: {number: $number}
    status: 201
    response: {id: text, country: text, expires_in: u32}
    errors: [not-found, rate, wrong-key]
  POST /v1/verification/{verification}/code:
    summary: Send a verification code by SMS, in the language of `locale`
    retry: Sends a new code, which replaces the previous one and counts toward the rate limit
    body: {"locale?": text, "answer?": text}
    example: {locale: en}
    status: 202
    response: {expires_in: u32, length: u32}
    errors: [not-found, rate, not-reachable, challenge-required, unavailable, wrong-key]
  PUT /v1/verification/{verification}/code:
    summary: Submit the verification code
    body: {code: text}
    example: {code: $code}
    response: {verified: bool, expires_in: u32}
    errors: [not-found, rate, wrong-code, wrong-key]
  POST /v1/accounts:
    summary: Register an account for a verified number
    retry: Returns the same account and device if the keys and verification are the same
    body: {verification: text, identity: bytes, auth_key: bytes, refresh: bytes, "lock?": bytes,
           "offer_backup?": bool, "recovery?": bytes}
    example: {verification: $verification, identity: $identity, auth_key: $auth_key, refresh: $refresh}
    status: 201
    response: Token
    errors: [not-found, rate, not-verified, superseded, exists, gone, registration-lock, backup-exists, signature, wrong-key]
  POST /v1/tokens/refresh:
    summary: Get a new access token and rotate the refresh token
    retry: Returns another access token, until the next refresh token has been used
    body: {account: id, device: u32, present: bytes, next: bytes, signature: bytes}
    example: {account: $own_account, device: 1, present: $present, next: $next, signature: $signature}
    response: {token: text, expires_in: u32}
    errors: [token-invalid, token-used, token-lost, device-removed, device-lost, rate]
  PUT /v1/accounts/me/lock:
    summary: Set or remove the registration lock
    body: {"salt?": bytes, "lock?": bytes}
    example: {}
    response: {"seal?": bytes}
    errors: [forbidden, not-found]
  PUT /v1/accounts/me/number:
    summary: Move the account to another verified number
    body: {verification: text}
    example: {verification: $other_verification}
    response: {"seal?": bytes}
    errors: [forbidden, not-found, not-verified, exists, wrong-key]
  PUT /v1/backup:
    summary: Replace the encrypted root of the account's backup
    body: {root: bytes}
    example: {root: $hash}
    status: 204
    errors: [forbidden, not-found, too-large, backup-quota]
  GET /v1/backup:
    summary: Get the encrypted root of the account's backup
    response: {root: bytes}
    errors: [not-found]
  GET /v1/backup/objects:
    summary: List the media objects of the backup; `next` is the `after` of the next page
    query: {after: text}
    response: {quota: u53, "next?": text, objects: [{id: text, size: u53, digest: bytes, complete: bool}]}
  POST /v1/backup/delete:
    summary: Delete up to 256 media objects of the backup
    retry: Has no further effect
    body: {objects: [text]}
    example: {objects: [3f0c1d52a7e64b8e9d2a7c51f08b6e44]}
    status: 204
    errors: [forbidden]
  DELETE /v1/backup:
    summary: Delete the root of the account's backup
    status: 204
    errors: [forbidden]
  POST /v1/accounts/replay:
    summary: Return a registration that a restore may have lost
    retry: Has no further effect
    body: {"seal?": bytes, "token?": text, "discovery?": bool}
    example: {seal: $registration_seal}
    status: 204
    errors: [signature, forbidden, device-removed, superseded, rate]
  POST /v1/devices/link:
    summary: Create a link request for a new device
    retry: Creates another request; the previous one expires
    body: {xwing: bytes, identity: bytes, auth_key: bytes, refresh: bytes}
    example: {xwing: $xwing, identity: $identity, auth_key: $auth_key, refresh: $refresh}
    status: 201
    response: {id: text, expires_in: u32}
    errors: [exists, rate]
  GET /v1/devices/link/{link}:
    summary: Get a link request and its messages
    query: {wait: u32, for: text}
    response: {xwing: bytes, identity: bytes, auth_key: bytes, expires_in: u32, "offer?": bytes, "acceptance?": bytes, "grant?": bytes}
    errors: [forbidden, not-found, rate, unavailable]
  PUT /v1/devices/link/{link}/offer:
    summary: Send the primary device's offer to the new device
    body: {message: bytes}
    example: {message: ZW5jcnlwdGVk}
    status: 204
    errors: [forbidden, not-found, exists, rate]
  PUT /v1/devices/link/{link}/acceptance:
    summary: Send the new device's acceptance to the primary device
    body: {message: bytes}
    example: {message: ZW5jcnlwdGVk}
    status: 204
    errors: [forbidden, not-found, exists, rate]
  PUT /v1/devices/link/{link}/grant:
    summary: Send the primary device's grant to the new device
    body: {message: bytes}
    example: {message: ZW5jcnlwdGVk}
    status: 204
    errors: [forbidden, not-found, exists, rate]
  PUT /v1/devices/link/{link}:
    summary: Add the device of a link request to the account
    query: {list: u32}
    response: {device: u32}
    errors: [list-epoch, forbidden, not-found, too-many-devices, storage-quota, rate]
  DELETE /v1/devices/link/{link}:
    summary: Refuse a link request
    status: 204
    errors: [not-found, exists, rate]

  GET /v1/account:
    summary: Get the calling device's account and inbox position
    response: {account: id, device: u32, epoch: u32, shard: u32, n: u53, oldest: u53, cursor: u53, devices: [u32]}
  PUT /v1/devices/list:
    summary: Publish the account's next signed device list
    query: {replay: u32, keep: u32}
    body: {list: bytes}
    example: {list: $list}
    response: Epoch
    errors: [storage-quota,
              list-epoch, device-mismatch, identity, signature, rate]
  GET /v1/devices:
    summary: List the account's devices
    response: {epoch: u32, "list?": bytes, devices: [{device: u32, listed: bool, cursor: u53, created: text}]}
  PUT /v1/keys:
    summary: Publish prekeys for the calling device
    body: {keys: bytes}
    example: {keys: $keys}
    response: Prekeys
    errors: [not-listed, signature, rate]
  GET /v1/keys/count: {summary: Count the calling device's remaining prekeys, response: Prekeys}
  POST /v1/keys/check:
    summary: Find the contacts whose device lists have changed
    retry: Has no side effects
    body: {contacts: {"*": bytes}}
    example: {contacts: {$account: $hash}}
    response: {changed: [{account: id, epoch: u32, "hash?": bytes}]}
  GET /v1/keys/{account}:
    summary: Get an account's device lists and reusable prekeys
    query: {from: u32}
    response: {epoch: u32, cluster_epoch: u32, lists: [bytes], "next?": u32, bundles: [bytes], empty: [u32]}
    errors: [unknown-recipient]
  POST /v1/keys/{account}/take:
    summary: Claim prekey bundles with one-time keys
    retry: key
    body: {"devices?": [u32], "suites?": [u32]}
    example: {suites: [2]}
    response: {epoch: u32, cluster_epoch: u32, bundles: [bytes], empty: [u32]}
    errors: [unknown-recipient, prekeys-empty]

  GET /v1/transparency/search:
    summary: Get a label's latest value or history in the key log, with its proof
    query: {label: text, from: u53, peer: u53, since: u53, checked: u53, versions: u32, first: u32, epoch: u32, reuse: u32, nonce: u53}
    query_example: {label: "account:4f0c9a1be2d37715"}
    response: {proof: bytes, lists: [bytes], "lost_since?": u53, "head?": text, "signature?": bytes, "key?": bytes, "shards?": u32, "quorum?": u32, "witnesses?": [text]}
    errors: [rate, not-cosigned, unavailable, wrong-key]
  GET /v1/transparency/head:
    summary: Get the signed tree head of the key log
    response: {head: text, key: bytes, shards: u32, "quorum?": u32, "witnesses?": [text]}
    errors: [rate, not-cosigned, unavailable, wrong-key]
  GET /v1/transparency/consistency:
    summary: Get a consistency proof between two sizes of the key log
    query: {from: u53, to: u53}
    response: {hashes: [bytes]}
    errors: [not-found, rate, unavailable]
  GET /v1/transparency/entries:
    summary: Get the key log's entries from an index
    query: {from: u53}
    response: {entries: [bytes], size: u53}
    errors: [rate, unavailable]

  PUT /v1/messages/{account}: &send
    summary: Send a message and wait until it is durable
    body: Send
    example: {seq: 1, after: 0, mid: $mid, seen: 0, class: 2, body: aGVsbG8, list: 1, keys: [{device: 1, kind: 2, bytes: AgoQ}]}
    response: Ack
    errors: [clock, storage-quota, unknown-recipient, seq-conflict, settled, gap, device-mismatch, device-stale, mailbox-full, rate, busy]
  PUT /api/messages/{account}:
    <<: *send
    example: {seq: 2, after: 1, mid: $mid, seen: 0, class: 2, body: aGVsbG8, list: 1, keys: [{device: 1, kind: 2, bytes: AgoQ}]}
    summary: Send a message (an alias of PUT /v1/messages/{account})
  GET /v1/messages/proof:
    summary: Get an inclusion proof for a message of this account (see audit-api.md)
    query: {shard: u32, offset: u53}
    query_example: {shard: $shard, offset: $offset}
    type: text/plain
    errors: [not-found, deleted, not-signed]
  GET /v1/sync:
    summary: Get a page of the inbox
    query: {cursor: u53, before: u53, limit: u32, wait: u32}
    response: Page
  POST /v1/sync/ack:
    summary: Acknowledge all records up to a cursor
    retry: Has no further effect
    body: Recv
    example: {cursor: 0}
    status: 204
    errors: [ahead, not-found]

  GET /v1/audit/trust:
    summary: Get a trust file with the cluster's public keys (see audit-api.md)
    type: text/plain
    errors: [not-signed]
  GET /v1/audit/status:
    summary: Get the bounds of every shard's log
    response: {cluster: text, epoch: u32, shards: [ShardBounds]}
  POST /v1/audit/cut:
    summary: Get offsets below which all records up to one Lamport timestamp lie
    retry: Returns a later cut
    response: {cluster: text, epoch: u32, lamport: u53, shards: [ShardBounds]}
    errors: [disk-full]
  POST /v1/audit/signed-cut:
    summary: Get the signed size and root of every shard, and make each sign a new checkpoint
    retry: Returns a later cut
    type: text/plain
    errors: [disk-full]
  GET /v1/audit/{shard}/checkpoint:
    summary: Get the latest signed checkpoint
    type: text/plain
  GET /v1/audit/{shard}/head:
    summary: Get the current signer set, the latest checkpoint and the latest witnessed one
    type: application/octet-stream
  GET /v1/audit/{shard}/signers/{version}:
    summary: Get a signer set
    type: text/plain
  GET /v1/audit/{shard}/tile/{level}/{tile}:
    summary: "Get a tile of hashes; `tile` is N[.p/W] of c2sp.org/tlog-tiles, and may have slashes"
    type: application/octet-stream
    errors: [deleted]
  GET /v1/audit/{shard}/tile/entries/{tile}:
    summary: Get a bundle of log entries
    type: application/octet-stream
    errors: [deleted]
  GET /v1/audit/{shard}/consistency:
    summary: Get a consistency proof between two sizes of the log
    query: {from: u53, size: u53}
    query_example: {from: 1, size: 1}
    type: application/octet-stream
    errors: [deleted]
  GET /v1/audit/{shard}/inclusion:
    summary: Get an inclusion proof for a record
    query: {offset: u53, size: u53}
    query_example: {offset: 0, size: 1}
    type: application/octet-stream
    errors: [deleted]
  GET /v1/audit/{shard}/records:
    summary: Get a page of records, with a range proof if `size` is given
    query: {from: u53, size: u53, count: u32, node: u32}
    query_example: {from: 0}
    type: application/octet-stream
    errors: [deleted, damaged, bucket]
  GET /v1/audit/{shard}/permanent:
    summary: Get the records of operators' actions, holds and erasures, even if they are trimmed
    query: {from: u53, size: u53}
    query_example: {size: 1}
    type: application/octet-stream
  GET /v1/audit/{shard}/accounts/{account}:
    summary: Search a shard for the records of one account
    query: {from: u53, size: u53, permanent: u32}
    query_example: {size: 1}
    type: application/octet-stream
  POST /v1/audit/number:
    summary: Find the account that has a phone number
    retry: Changes nothing
    body: {number: text}
    example: {number: $number}
    response: {"account?": id}
  GET /v1/audit/{shard}/hashes:
    summary: Get the hashes of consecutive subtrees of 2^level records
    query: {level: u32, from: u53, count: u32, node: u32}
    query_example: {level: 0, from: 0, count: 1}
    type: application/octet-stream
    errors: [deleted]
  GET /v1/audit/{shard}/offset:
    summary: Find the first record at or after a Unix time in milliseconds
    query: {time: u53}
    query_example: {time: 0}
    response: {offset: u53}
  PUT /v1/audit/{shard}/consumers/{consumer}:
    summary: Commit the offset of a consumer group, which holds retention back
    body: {offset: u53}
    example: {offset: 0}
    status: 204
    errors: [ahead, busy]

  POST /v1/groups:
    summary: Create a group from a signed change
    retry: Returns the same response for the same signed change
    body: {change: bytes, "seen?": u53}
    example: {change: $change, seen: 0}
    status: 201
    response: GroupEpoch
    errors: [clock, storage-quota, forbidden, unknown-recipient, list-epoch, exists, member, group-full, signature, rate]
  GET /v1/groups/{group}:
    summary: Get a group's state (members only)
    response: {group: id, gepoch: u32, rules: u32, timer: u32, hash: bytes, title: bytes, members: [{account: id, role: text, "unapproved?": bool, "waiting?": bool}]}
    errors: [not-found]
  POST /v1/groups/{group}/changes:
    summary: Append a signed change to a group
    retry: Returns the same response for the same signed change
    body: {change: bytes, "seen?": u53}
    example: {change: $next_change, seen: 0}
    response: GroupEpoch
    errors: [clock, storage-quota, forbidden, role, link, not-found, unknown-recipient, list-epoch, group-epoch, group-history, group-full, member, no-target, signature, rate, group-busy, group-reserved, group-restoring]
  POST /v1/groups/{group}/replay:
    summary: Append a change again that a restore has lost
    retry: Changes nothing if the group has the change
    body: {change: bytes, seal: bytes, "seen?": u53}
    example: {change: $next_change, seal: $seal, seen: 0}
    response: {gepoch: u32, blocked: bool}
    errors: [clock, not-found, group-history, signature, rate, group-busy]
  GET /v1/groups/{group}/changes:
    summary: Get a group's signed changes from an epoch
    query: {from: u32, limit: u32}
    response: {changes: [bytes], seals: bytes, next: u53, complete: bool}
    errors: [not-found]
  PUT /v1/groups/{group}/messages:
    summary: Send a message to a group
    body: Send
    example: {seq: 3, after: 0, mid: $mid, seen: 0, class: 1, gepoch: 2, body: aGVsbG8}
    response: Ack
    errors: [clock, storage-quota, not-member, role, unknown-recipient, seq-conflict, settled, gap, group-epoch, rate, busy]
  GET /v1/groups/{group}/messages:
    summary: Get the group message that an inbox pointer refers to
    query: {offset: u53}
    query_example: {offset: $offset}
    response: Deliver
    errors: [not-found]
  PUT /v1/groups/{group}/profile-keys:
    summary: Store encrypted profile keys of a group's members
    body: {gepoch: u32, entries: bytes}
    example: {gepoch: 2, entries: AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA}
    status: 204
    errors: [not-found, group-epoch, rate, disk-full]
  GET /v1/groups/{group}/profile-keys:
    summary: Get the encrypted profile keys that were stored after a position
    query: {after: u53}
    response: {gepoch: u32, position: u53, entries: bytes}
    errors: [not-found]
  GET /v1/invitations:
    summary: "List pending group invitations, oldest first"
    response: {invitations: [{group: id, inviter: id}]}
  GET /v1/invitations/{group}:
    summary: Get the pending invitation to a group
    response: {inviter: id}
    errors: [not-found]
    etag: true
  PUT /v1/invitations/{group}:
    summary: Accept a group invitation
    query: {replay: u32}
    response: {n: u53}
    errors: [not-found, disk-full]
    condition: an invitation is pending
  DELETE /v1/invitations/{group}:
    summary: Decline a pending group invitation
    status: 204
    errors: [not-found]
    condition: an invitation is pending

  PUT /v1/contacts/{account}:
    summary: Accept or block an account
    body: {"accepted?": bool, "blocked?": bool, "since?": u32}
    example: {accepted: true}
    status: 204
    errors: [contacts-full]
    etag: true
  GET /v1/contacts:
    summary: List accepted and blocked accounts
    response: {epoch: u32, time: u32, contacts: [Contact]}
    etag: true
  DELETE /v1/contacts/{account}:
    summary: Remove an account from the accepted and blocked lists
    status: 204
    etag: true
  PUT /v1/settings:
    summary: Replace the privacy settings; omitted ones default to true
    query: {replay: u53}
    body: Settings
    example: {presence: false}
    status: 204
    etag: true
  GET /v1/settings:
    summary: Get the privacy settings
    response: Settings
    etag: true
  GET /v1/push/key:
    summary: Get the Web Push applicationServerKey
    response: {key: bytes}
    errors: [no-push-provider]
  PUT /v1/push:
    summary: Register the calling device's push endpoint
    body: {kind: text, "token?": text, "topic?": text, "sandbox?": bool, "endpoint?": text, "keys?": {p256dh: bytes, auth: bytes}}
    example: {kind: web, endpoint: "https://push.example.org/wpush/v2/gAAAA", keys: {p256dh: $p256dh, auth: $push_auth}}
    status: 204
    errors: [no-push-provider, rate]
  GET /v1/push:
    summary: Get the calling device's push registration
    response: {kind: text, registered: text, "notified?": text}
    errors: [not-found]
  DELETE /v1/push:
    summary: Remove the calling device's push endpoint
    status: 204
    errors: [rate]
  POST /v1/discovery/evaluate:
    summary: "Evaluate blinded phone numbers (RFC 9497, ristretto255-SHA512, mode VOPRF)"
    retry: Returns the same elements, and counts toward the rate limit again
    body: {elements: [bytes]}
    example: {elements: [$element]}
    response: {elements: [bytes], proof: bytes}
    errors: [not-found, rate, wrong-key]
  GET /v1/discovery/{prefix}:
    summary: "Get the discovery entries with a tag prefix; if `entries` is absent, use a longer prefix"
    response: {bits: u32, "entries?": bytes}
    errors: [not-found, rate, wrong-key]
  GET /v1/calls/relay:
    summary: Get the STUN and TURN servers for a call, with short-lived credentials
    response: {urls: [text], username: text, password: text, expires_in: u32}
    errors: [rate]
  PUT /v1/profile:
    summary: Store the account's encrypted profile
    body: {profile: bytes}
    example: {profile: c2VhbGVk}
    status: 204
    etag: true
  GET /v1/profile:
    summary: Get the account's encrypted profile
    response: {profile: bytes}
    errors: [not-found, rate]
    etag: true
  GET /v1/profile/{account}:
    summary: Get another account's encrypted profile
    response: {profile: bytes}
    errors: [not-found, rate]
    etag: true
  PUT /v1/state:
    summary: Store the encrypted account state for new devices
    body: {state: bytes}
    example: {state: c2VhbGVk}
    status: 204
    errors: [concurrent-change, rate]
    etag: true
  GET /v1/state:
    summary: Get the encrypted account state
    response: {state: bytes}
    errors: [not-found, concurrent-change]
    etag: true

  DELETE /v1/devices/{device}:
    summary: Remove a device
    status: 204
    errors: [forbidden, not-found]
  DELETE /v1/tokens: {summary: Remove the calling device, status: 204}
  DELETE /v1/accounts/me:
    summary: Erase the account permanently
    status: 204
    errors: [forbidden]

  OPTIONS /v1/media:
    summary: Get the server's tus capabilities
    status: 204
    response_headers: [Tus-Version, Tus-Extension, Tus-Max-Size, Tus-Checksum-Algorithm]
    errors: [no-media]
  POST /v1/media:
    summary: "Create an upload; with `ticket`, the returned Location needs no token; with `backup`, it is part of the backup"
    retry: key
    query: {ticket: u32, backup: u32}
    headers:
      Tus-Resumable: 1.0.0
      Upload-Length: "5"
      Upload-Metadata: digest LPJNul+wow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ=
    status: 201
    response_headers: [Location, Upload-Offset, Upload-Expires]
    errors: [no-media, gone, tus-version, length-required, too-large, media-type, media-quota, backup-quota, forbidden, upload-locked, digest, checksum, rate, disk-full]
  PATCH /v1/media/{media}:
    summary: Append bytes at Upload-Offset
    alt_auth: a ticket
    query: {by: text, expires: u53, sig: text}
    headers: {Tus-Resumable: 1.0.0, Upload-Offset: "0"}
    raw: application/offset+octet-stream
    example: hello
    status: 204
    response_headers: [Upload-Offset]
    errors: [no-media, token-missing, token-expired, token-invalid, device-removed, url-signature, url-expired, not-found, gone, tus-version, length-required, upload-offset, too-large, media-type, upload-locked, digest, checksum, disk-full, unavailable]
  HEAD /v1/media/{media}:
    summary: Get an upload's offset (with Tus-Resumable) or an object's headers
    alt_auth: a signed URL
    query: {by: text, expires: u53, sig: text}
    headers: {Tus-Resumable: 1.0.0}
    response_headers: [Upload-Offset, Upload-Length]
    errors: [no-media, token-missing, token-expired, token-invalid, device-removed, url-signature, url-expired, not-found, gone, tus-version, upload-locked, digest, disk-full, unavailable]
  POST /v1/media/{media}/url:
    summary: Create a temporary download URL that needs no token
    retry: Returns another URL
    response: {url: text, expires_in: u32}
    errors: [no-media, not-found, rate]
  GET /v1/media/{media}:
    summary: "Download an object or a range; `direct=1` disables redirects"
    alt_auth: a signed URL
    etag: true
    query: {expires: u53, sig: text, direct: u32}
    type: application/octet-stream
    other_responses: {206: The requested range, 302: Redirect to the CDN or bucket}
    errors: [no-media, token-missing, token-expired, token-invalid, device-removed, url-signature, url-expired, not-found, if-match, range, rate, unavailable]
  DELETE /v1/media/{media}:
    summary: Delete one of the account's uploads or objects
    status: 204
    errors: [no-media, not-found, forbidden]

  POST /v1/pictures:
    summary: "Store a public image, re-encoded without its metadata"
    retry: key
    raw: image/gif
    example: "GIF89a\x02\0\x01\0\x80\0\0\xff\0\0\0\0\xff,\0\0\0\0\x02\0\x01\0\0\x02\x02D\n\0;"
    status: 201
    response_headers: [Location]
    response: {id: text, width: u32, height: u32, blurhash: text, thumbnail: bytes}
    errors: [no-media, no-pictures, gone, length-required, media-type, too-large, picture, media-quota, upload-locked, rate, busy, disk-full]
  GET /v1/pictures/{picture}:
    summary: Download a public image
    etag: true
    type: image/webp
    other_responses: {206: The requested range, 302: Redirect to the CDN or bucket}
    errors: [no-media, not-found, if-match, range, rate, unavailable]
