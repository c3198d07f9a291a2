/* The state of a chat group and the rules for changing it. The server and every client run the
 * same deterministic function, groupstate_apply(), so they agree on the membership.
 *
 * A role belongs to the identity key that was admitted with the account. A signed change must carry
 * a device list of that key, and no older one than the group has recorded. Each action requires a
 * minimum role:
 *
 *   add, approve   Member, or admin under GROUPRULES_ADD. Targets become ordinary members. Only
 *                  an admin may replace the identity of another approved member.
 *   title, timer   Member, or admin under GROUPRULES_INFO.
 *   rules, invite  Admin.
 *   remove         Admin, for any other member. Also revokes the invite key, which the removed
 *                  members may know.
 *   role           Admin, for any approved member.
 *   leave, evicted Member.
 *   rekey          Member.
 *   join           None, but the change must be signed with the invite key. It must be a request
 *                  under GROUPRULES_JOIN.
 *   reregistered   Member. The actor loses its identity and its role.
 *
 * A member without an identity is unapproved. It has no rights and gets no keys until it is
 * approved or joins. No role is inherited, because the server could choose the heir by evicting the
 * others. A group may therefore have no admin. The invite key ends with the last admin, and when an
 * admin is re-registered.
 *
 * A request to join makes its actor a waiting member, which is also unapproved. Only an admin may
 * grant or deny it. A grant admits only the identity that has asked, and a denial keeps the invite
 * key. A withdrawal needs no identity, because it does no more than an eviction.
 *
 * The state is encoded with little-endian integers:
 *
 *   group u64, epoch u32, hash[32], rules u32, timer u32, invite key[32],
 *   table key hash[32], departed u8, length-prefixed title,
 *   n varint, n x { account u64 (ascending), role u8, identity, admitted u32 }
 *
 * The role of a waiting member is encoded as 0, and its entry ends with `waiting` (u64). */
#ifndef QUIPU_BASE_PROTO_GROUP_RULES_H
#define QUIPU_BASE_PROTO_GROUP_RULES_H

#include "base/proto/group_change.h"

#define GROUPSTATE_MEMBERS_MAX 1024
#define GROUPSTATE_WAITING_MAX 64 /* of those members */
#define GROUPSTATE_BYTES_MAX                                                                       \
	(117 + 2 + GROUPCHANGE_DATA_MAX + 2 + GROUPSTATE_MEMBERS_MAX * (13 + GROUP_IDENTITY_LEN) + \
	 GROUPSTATE_WAITING_MAX * 8)

/* Bits of groupstate.rules. Each restricts an operation to admins. */
enum {
	GROUPRULES_ADD = 1,  /* Adding members. */
	GROUPRULES_INFO = 2, /* Changing the title or the timer. */
	GROUPRULES_SEND = 4, /* Sending chat messages. */
	GROUPRULES_JOIN = 8, /* Admitting the holders of the invite key. */
	GROUPRULES_ALL = 15
};

struct groupstate {
	uint64_t group; /* 0 until the group is created. */
	uint32_t epoch; /* Number of changes applied. */
	uint32_t n;	/* Number of members; may be 0. */
	uint32_t rules; /* GROUPRULES_* bits. */
	uint32_t timer; /* Disappearing-message timer in seconds; 0 disables it. */
	uint16_t title_len;
	uint8_t title[GROUPCHANGE_DATA_MAX]; /* Encrypted. */
	uint8_t hash[SHA256_LEN];	     /* Hash of the latest change. */
	uint8_t invite_key[SIGN_PUBLIC_LEN]; /* All zeros if invitations are disabled. */
	/* Of the key that encrypts the members' profile keys. All zeros stand for the title's
	 * key. */
	uint8_t table_key_hash[SHA256_LEN];
	bool departed; /* A member may have lost its identity or left since that key was set. */
	uint64_t members[GROUPSTATE_MEMBERS_MAX]; /* Sorted account IDs. */
	uint8_t roles[GROUPSTATE_MEMBERS_MAX];	  /* enum group_member_role values. */
	struct group_identity identities[GROUPSTATE_MEMBERS_MAX];
	uint32_t admitted[GROUPSTATE_MEMBERS_MAX]; /* The list epoch at the admission. */
	/* Of a waiting member, a nonzero prefix of the fingerprint that signed its request. */
	uint64_t waiting[GROUPSTATE_MEMBERS_MAX];
};

/* The results of applying a change, each with the problem type returned to the client. */
#define GROUP_VERDICTS(X)                                               \
	X(GROUP_ACCEPTED, "ok")                                         \
	X(GROUP_STALE, "group-epoch")	  /* not the next epoch */      \
	X(GROUP_FORKED, "group-history")  /* wrong previous hash */     \
	X(GROUP_EXISTS, "exists")	  /* group already created */   \
	X(GROUP_UNKNOWN, "not-found")	  /* no such group */           \
	X(GROUP_NOT_MEMBER, "not-member") /* actor is not a member */   \
	X(GROUP_FORBIDDEN, "role")	  /* actor's role is too low */ \
	X(GROUP_OLD_LIST, "list-epoch")	  /* obsolete device list */    \
	X(GROUP_NO_TARGET, "no-target")	  /* target is not a member */  \
	X(GROUP_ALREADY_MEMBER, "member") /* account already joined */  \
	X(GROUP_FULL, "group-full")                                     \
	X(GROUP_BAD_INVITE, "link") /* revoked or wrong invite key */   \
	X(GROUP_BAD_RULES, "rules") /* unknown rule bits */

enum group_verdict {
#define X(name, problem) name,
	GROUP_VERDICTS(X)
#undef X
};
const char *group_verdict_name(enum group_verdict v);

/* Applies a change, or rejects it and leaves `s` unmodified. The initial state is all zeros.
 *
 * The caller must first verify the signatures, and check that a server-issued change came
 * from the group's shard. This function verifies the invite signature of a join. */
enum group_verdict groupstate_apply(struct groupstate *s, const struct groupchange *c);

/* Initializes `c` as the next change of the group. The caller fills in the action's own fields. */
void groupstate_init_change(const struct groupstate *s, struct groupchange *c,
			    enum groupchange_action action, uint64_t actor, uint32_t device);

/* Returns the account's role, or GROUP_ROLE_NONE if it is not a member. */
enum group_member_role groupstate_role(const struct groupstate *s, uint64_t account);
/* Returns zeros unless the account is an approved member. */
struct group_identity groupstate_identity(const struct groupstate *s, uint64_t account);
/* Returns whether the account is an approved member whose admission named an earlier list. If this
 * list has another identity key, the member's has been replaced. */
bool groupstate_admitted_before(const struct groupstate *s, uint64_t account, uint32_t list_epoch);
/* Returns whether the account is a member without an identity. */
bool groupstate_unapproved(const struct groupstate *s, uint64_t account);
/* Returns whether it is such a member because it has asked to join. */
bool groupstate_is_waiting(const struct groupstate *s, uint64_t account);
/* Likewise, if the request was signed with the identity key of this list. */
bool groupstate_has_asked(const struct groupstate *s, uint64_t account, const struct devlist *l);
/* Returns whether the account is a member that is not waiting. */
bool groupstate_has_joined(const struct groupstate *s, uint64_t account);

/* Returns whether the account is approved, and may send messages of a class (message_class.h). */
bool groupstate_may_send(const struct groupstate *s, uint64_t account, unsigned message_class);

/* Decodes and validates a state. Returns 0 or ERR_FORMAT. */
int groupstate_decode(struct groupstate *s, const void *p, size_t n, struct err *e);
void groupstate_encode(struct buf *out, const struct groupstate *s);

#endif
