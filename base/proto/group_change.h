/* Signed changes to a chat group.
 *
 * A group's members, roles and settings result from applying its changes in order
 * (group_rules.h). Each change includes the hash of its predecessor and is signed by the device
 * that made it, so the server can neither add a member nor skip a change. A change carries its
 * signer's device list, so it stays verifiable after that account has been erased.
 *
 * The encoding is deterministic CBOR followed by the signatures. Fields 5, 6 and 9 to 12 are
 * omitted when they are empty or zero.
 *
 *   { 1: group u64, 2: epoch u32, 3: hash of the previous change, 4: action,
 *     5: [ account u64 ... ] ascending, 6: role, 7: actor's account u64,
 *     8: actor's device u32, 9: data, 10: number u32,
 *     11: the identity of each target, 12: the actor's signed device list }
 *
 * Create, add and approve have field 11. In a create, field 3 is a random nonce, from which the
 * group ID derives.
 *
 *   action           targets   role  data                 number             signed by
 *   1 create         0 to 256        encrypted title                         device
 *   2 add            1 to 256                                                device
 *   3 remove         1 to 256                             request            device
 *   4 leave                                               request            device
 *   5 role           1         new                                           device
 *   6 title                          encrypted title                         device
 *   7 timer                                               seconds            device
 *   8 rules                                               GROUPRULES_*       device
 *   9 invite                         invite key or empty                     device
 *   10 join                                               request            device, invite key
 *   11 device                                             device list epoch
 *   12 evicted
 *   13 reregistered                                       device list epoch
 *   14 approve       1                                    request            device
 *   15 rekey                         hash of a table key                     device
 *
 * With the number GROUPCHANGE_REQUEST, a join makes a request to join, a leave withdraws it, an
 * approve grants it, and a remove denies it.
 *
 * The epoch is 1 for create and increases by one with each change. Signatures are Ed25519 over
 * the CBOR, with the label "quipu/1 group-change". An invitation carries the seed of the invite
 * key, whose signature takes the place of an admin's. The hash of a change is the SHA-256 of
 * its entire encoding.
 *
 * Actions 11 to 13 are unsigned and issued by the group's shard. They only take rights away. Action
 * 11 reports that the actor's devices have changed, and gives the epoch of its latest list. Action
 * 12 reports that the account was erased, or has left without being able to sign. Action 13 reports
 * that its phone number was registered again, and gives the epoch of the new holder's first list.
 */
#ifndef QUIPU_BASE_PROTO_GROUP_CHANGE_H
#define QUIPU_BASE_PROTO_GROUP_CHANGE_H

#include "base/cursor.h"
#include "base/proto/devlist.h"

#define GROUPCHANGE_TARGETS_MAX 256
#define GROUPCHANGE_DATA_MAX 512 /* Enough for an encrypted title. */
#define GROUPCHANGE_BYTES_MAX 9722
/* A gateway's MAC by which it recognizes a change that the group has accepted before. */
#define GROUPCHANGE_SEAL_LEN 16
/* The epoch of a leave that continues no history. The shard issues an eviction in its place. */
#define GROUPCHANGE_ANY_EPOCH UINT32_MAX

#define GROUPCHANGE_REQUEST 1

/* The top bit distinguishes group IDs from account IDs. */
static inline bool is_group_id(uint64_t id)
{
	return id >> 63;
}

enum groupchange_action {
	GROUPCHANGE_CREATE = 1,
	GROUPCHANGE_ADD,
	GROUPCHANGE_REMOVE,
	GROUPCHANGE_LEAVE,
	GROUPCHANGE_ROLE,
	GROUPCHANGE_TITLE,
	GROUPCHANGE_TIMER,
	GROUPCHANGE_RULES,
	GROUPCHANGE_INVITE,
	GROUPCHANGE_JOIN,
	GROUPCHANGE_DEVICE,
	GROUPCHANGE_EVICTED,
	GROUPCHANGE_REREGISTERED,
	GROUPCHANGE_APPROVE,
	GROUPCHANGE_REKEY
};

/* In increasing order of privilege. */
enum group_member_role { GROUP_ROLE_NONE = 0, GROUP_ROLE_MEMBER = 1, GROUP_ROLE_ADMIN = 2 };

/* The key to which a member's role belongs. All zeros stand for none. The encoding is the
 * fingerprint and the big-endian epoch. */
struct group_identity {
	uint8_t fingerprint[DEVLIST_FINGERPRINT_LEN];
	uint32_t list_epoch; /* The member's earlier device lists are obsolete. */
};
#define GROUP_IDENTITY_LEN (DEVLIST_FINGERPRINT_LEN + 4)

struct group_identity group_identity_of(const struct devlist *l);
/* These compare only the fingerprints. */
bool group_identity_equal(const struct group_identity *a, const struct group_identity *b);
bool group_identity_owns(const struct group_identity *identity, const struct devlist *l);
void group_identity_put(struct buf *out, const struct group_identity *identity);
void group_identity_get(struct cursor *c, struct group_identity *identity);

/* Returns the ID of a new group: the first 8 bytes, big-endian and with the top bit set, of
 * SHA-256("quipu/1 group-id" | the creator's fingerprint | nonce). */
uint64_t group_derive_id(const struct devlist *creator, const uint8_t nonce[SHA256_LEN]);

struct groupchange {
	uint64_t group; /* Has the top bit set. */
	uint32_t epoch; /* Position in the group's sequence of changes, from 1. */
	uint8_t action; /* An enum groupchange_action. */
	uint8_t role;	/* An enum group_member_role. */
	uint16_t data_len;
	uint32_t number;	      /* Depends on the action; see the table above. */
	uint32_t n;		      /* Number of targets. */
	uint32_t device;	      /* 0 if the server issued the change. */
	uint64_t actor;		      /* The account that makes the change. */
	uint8_t previous[SHA256_LEN]; /* Hash of the previous change; a nonce for create. */
	uint8_t signature[SIGN_LEN];
	uint8_t invite_signature[SIGN_LEN];
	uint8_t hash[SHA256_LEN]; /* Set by groupchange_sign() and groupchange_decode(). */
	uint8_t data[GROUPCHANGE_DATA_MAX];
	uint64_t targets[GROUPCHANGE_TARGETS_MAX]; /* Affected accounts, ascending. */
	struct group_identity identities[GROUPCHANGE_TARGETS_MAX]; /* See groupchange_admits(). */
	struct devlist list; /* Of the actor, unless the server issued the change. */
};

/* Decodes a change without verifying its signatures. Returns 0, or ERR_FORMAT if the encoding
 * is not canonical or the fields do not match the action. */
int groupchange_decode(struct groupchange *c, const void *p, size_t n, struct err *e);
void groupchange_encode(struct buf *out, const struct groupchange *c);

/* Sets the signatures and the hash. `identity` is the acting device's key, or NULL for a
 * server-issued change. `invite` is the invite key for a join, otherwise NULL. Except for a create,
 * a join and GROUPCHANGE_ANY_EPOCH, `previous` must come from a verified state, because
 * groupchange_verify_chain() relies on that. */
void groupchange_sign(struct groupchange *c, const struct sign_key *identity,
		      const struct sign_key *invite);

/* Verifies all that needs no group state: the signatures of the device list and of the device, and
 * the ID of a new group. Returns 0 or ERR_SIGNATURE. Server-issued changes always pass.
 * groupstate_apply() checks the list's identity key, and the invite signature. */
int groupchange_verify(const struct groupchange *c, struct err *e);

/* The hashes of device lists whose signatures were valid. Zero it initially. */
struct groupchange_cache {
	uint8_t lists[4096][SHA256_LEN];
};
/* Returns how many of `n` encoded changes, from the first on, pass groupchange_verify() or are
 * covered by a later one that does. A signature covers the earlier changes of its own device
 * through the hash chain (docs/decisions/0077-one-signature-per-signer.md). */
size_t groupchange_verify_chain(const struct bytes *changes, size_t n,
				struct groupchange_cache *cache);

/* Returns true if `c` is a join signed by the given invite key. */
bool groupchange_verify_invite(const struct groupchange *c, const uint8_t invite[SIGN_PUBLIC_LEN]);

/* Returns true for the unsigned actions that the group's shard issues. */
static inline bool groupchange_is_server_issued(const struct groupchange *c)
{
	return c->action == GROUPCHANGE_DEVICE || c->action == GROUPCHANGE_EVICTED ||
	       c->action == GROUPCHANGE_REREGISTERED;
}

/* Returns true for the actions that replace the key of the group's table of profile keys. */
static inline bool groupchange_sets_table_key(const struct groupchange *c)
{
	return c->action == GROUPCHANGE_CREATE || c->action == GROUPCHANGE_TITLE ||
	       c->action == GROUPCHANGE_REKEY;
}

/* Returns true for the actions by which a member leaves, or loses its identity. */
static inline bool groupchange_is_departure(const struct groupchange *c)
{
	return c->action == GROUPCHANGE_REMOVE || c->action == GROUPCHANGE_LEAVE ||
	       c->action == GROUPCHANGE_EVICTED || c->action == GROUPCHANGE_REREGISTERED;
}

/* Returns true if the change makes, withdraws, grants or denies a request to join. */
static inline bool groupchange_concerns_request(const struct groupchange *c)
{
	return c->number == GROUPCHANGE_REQUEST &&
	       (c->action == GROUPCHANGE_JOIN || c->action == GROUPCHANGE_LEAVE ||
		c->action == GROUPCHANGE_APPROVE || c->action == GROUPCHANGE_REMOVE);
}

/* Returns true for the actions that bind their targets to identities. */
static inline bool groupchange_admits(const struct groupchange *c)
{
	return c->action == GROUPCHANGE_CREATE || c->action == GROUPCHANGE_ADD ||
	       c->action == GROUPCHANGE_APPROVE;
}

#endif
