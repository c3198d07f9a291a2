/* Signed group changes.  A group's members, roles and rules are what its changes make
 * of them, one after the other (base/proto/group_rules.h): each names the hash of the one
 * before and is signed by the device that made it, so the server can neither add a
 * member nor leave a change out.
 *
 * Bytes: deterministic CBOR, then the signatures that the action has.
 *
 *   { 1: group u64, 2: gepoch u32, 3: hash of the previous change, 4: action,
 *     5: [ account u64 ... ] ascending, 6: role, 7: actor's account u64,
 *     8: actor's device u32, 9: bytes, 10: number u32 }
 *
 * Fields 5, 6, 9 and 10 are absent when empty or 0, and where the action has none.
 *
 *   action     5 targets   6 role   9 bytes           10 number       signatures
 *   1 create   0 to 256             sealed title                      device
 *   2 add      1 to 256                                               device
 *   3 remove   1 to 256                                               device
 *   4 leave                                                           device
 *   5 role     1           new                                        device
 *   6 title                         sealed title                      device
 *   7 timer                                           seconds         device
 *   8 rules                                           GROUPRULES_*    device
 *   9 link                          link key, none                    device
 *   10 join                                                           device, link
 *   11 device                                         list epoch      none
 *   12 gone                                                           none
 *   13 reregistered                                   list epoch      none
 *   14 approve 1                                                      device
 *
 * gepoch is the group's epoch with this change: 1 for create, then one more each time.
 * Signatures are Ed25519 over the CBOR, "quipu/1 group-change"; that of a link is by
 * the key whose seed the invitation carries, and stands for an admin's.  The hash is
 * SHA-256 of all bytes.
 *
 * 11 and 12 are statements of the home shard: the actor has a new signed device list, or
 * is to have one; the actor's account was erased.  They take rights away and give none,
 * and clients compare 11 with the list.
 *
 * 13 is also a statement: the actor's phone number was registered again without the PIN.
 * Its number is the epoch that the new holder's first device list will have. */
#ifndef QUIPU_BASE_PROTO_GROUP_CHANGE_H
#define QUIPU_BASE_PROTO_GROUP_CHANGE_H

#include "base/err.h"
#include "base/crypto/hash.h"
#include "base/crypto/sign.h"

#define GROUPCHANGE_TARGETS_MAX 256
#define GROUPCHANGE_DATA_MAX 512 /* a sealed title */
#define GROUPCHANGE_BYTES_MAX 2958

/* Ids of groups have the top bit set, those of accounts have not. */
static inline bool group_is(uint64_t id)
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
	GROUPCHANGE_LINK,
	GROUPCHANGE_JOIN,
	GROUPCHANGE_DEVICE,
	GROUPCHANGE_GONE,
	GROUPCHANGE_REREGISTERED,
	GROUPCHANGE_APPROVE
};

enum group_standing { /* of an account in a group; higher ones may more */
		      GROUP_NOBODY = 0,
		      GROUP_PLAIN = 1,
		      GROUP_ADMIN = 2,
		      GROUP_OWNER = 3
};

struct groupchange {
	uint64_t group; /* top bit set */
	uint32_t epoch;
	uint8_t action;
	uint8_t role; /* enum group_standing */
	uint16_t data_len;
	uint32_t number;
	uint32_t n;	 /* of targets */
	uint32_t device; /* 0: the home shard's statement */
	uint64_t actor;
	uint8_t previous[SHA256_LEN];
	uint8_t signature[SIGN_LEN];
	uint8_t link_signature[SIGN_LEN];
	uint8_t hash[SHA256_LEN]; /* by groupchange_seal() and groupchange_decode() */
	uint8_t data[GROUPCHANGE_DATA_MAX];
	uint64_t targets[GROUPCHANGE_TARGETS_MAX];
};

/* Only the one spelling, with the fields that the action has: ERR_FORMAT. */
int groupchange_decode(struct groupchange *c, const void *p, size_t n, struct err *e);
void groupchange_encode(struct buf *out, const struct groupchange *c);

/* Sign and hash.  `identity` is the actor device's, NULL for a statement; `link` is
 * the key pair of the invitation's seed for join, else NULL. */
void groupchange_seal(struct groupchange *c, const struct sign_key *identity,
		      const struct sign_key *link);
/* The actor device's signature, by the IK that its account's list has for it:
 * ERR_SIGNATURE.  Statements have none, and pass.  The link's is group_rules()'s to
 * check, which knows the key. */
int groupchange_verify(const struct groupchange *c, const uint8_t identity[SIGN_PUBLIC_LEN],
		       struct err *e);
bool groupchange_link_ok(const struct groupchange *c, const uint8_t link[SIGN_PUBLIC_LEN]);
/* Made by the home shard, not by a device. */
static inline bool groupchange_is_statement(const struct groupchange *c)
{
	return c->action == GROUPCHANGE_DEVICE || c->action == GROUPCHANGE_GONE ||
	       c->action == GROUPCHANGE_REREGISTERED;
}

#endif
