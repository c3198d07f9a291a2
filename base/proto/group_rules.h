/* The state of a chat group and the rules for changing it. The server and every client run the
 * same deterministic function, groupstate_apply(), so they agree on the membership.
 *
 * A non-empty group has one owner and any number of admins. Each action requires a minimum
 * role:
 *
 *   add            Member, or admin under GROUPRULES_ADD. Targets become ordinary members.
 *   title, timer   Member, or admin under GROUPRULES_INFO.
 *   rules, invite  Admin.
 *   approve        Admin.
 *   remove         Admin, outranking every target. Also revokes the invite key, which the
 *                  removed members may know.
 *   role           Admin, outranking the target and granting at most the actor's own role. An
 *                  owner who appoints a new owner becomes an admin. Admins may demote themselves.
 *   leave, erased  Member. Ownership passes to the highest role, then the lowest account ID.
 *   join           None, but the change must be signed with the invite key.
 *   reregistered   Member. The actor becomes an ordinary member, and ownership passes on as for
 *                  leave. The only member of a group remains its owner.
 *
 * A member is re-registered when its phone number was registered again without the PIN, possibly
 * by another person. Under GROUPRULES_APPROVAL such a member is unapproved: it receives no sender
 * keys, can make no change except leave, and is last in line for ownership. This ends when an
 * admin approves it, when it receives a higher role, or when the rule is switched off.
 *
 * The state is encoded with little-endian integers:
 *
 *   group u64, epoch u32, hash[32], rules u32, timer u32, invite key[32], length-prefixed title,
 *   n varint, n x { account u64 (ascending), role u8 (plus 128 if unapproved) } */
#ifndef QUIPU_BASE_PROTO_GROUP_RULES_H
#define QUIPU_BASE_PROTO_GROUP_RULES_H

#include "base/proto/group_change.h"

#define GROUPSTATE_MEMBERS_MAX 1024
#define GROUPSTATE_BYTES_MAX (84 + 2 + GROUPCHANGE_DATA_MAX + 2 + GROUPSTATE_MEMBERS_MAX * 9)

/* Bits of groupstate.rules. Each restricts an operation to admins. */
enum {
	GROUPRULES_ADD = 1,	 /* Adding members. */
	GROUPRULES_INFO = 2,	 /* Changing the title or the timer. */
	GROUPRULES_SEND = 4,	 /* Sending chat messages. */
	GROUPRULES_APPROVAL = 8, /* Readmitting a re-registered member. */
	GROUPRULES_ALL = 15
};

struct groupstate {
	uint64_t group; /* 0 until the group is created. */
	uint32_t epoch; /* Number of changes applied. */
	uint32_t n;	/* Number of members; may be 0. */
	uint32_t rules; /* GROUPRULES_* bits. */
	uint32_t timer; /* Disappearing-message timer in seconds; 0 disables it. */
	uint16_t title_len;
	uint8_t title[GROUPCHANGE_DATA_MAX];	  /* Encrypted. */
	uint8_t hash[SHA256_LEN];		  /* Hash of the latest change. */
	uint8_t invite_key[SIGN_PUBLIC_LEN];	  /* All zeros if invitations are disabled. */
	uint64_t members[GROUPSTATE_MEMBERS_MAX]; /* Sorted account IDs. */
	uint8_t roles[GROUPSTATE_MEMBERS_MAX];	  /* enum group_member_role values. */
	bool unapproved[GROUPSTATE_MEMBERS_MAX];  /* Never set for admins or the owner. */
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
 * The caller must first call groupchange_verify(), and check that a server-issued change came
 * from the group's shard. This function verifies the invite signature of a join. */
enum group_verdict groupstate_apply(struct groupstate *s, const struct groupchange *c);

/* Initializes `c` as the next change of the group. The caller fills in the action's own fields. */
void groupstate_init_change(const struct groupstate *s, struct groupchange *c,
			    enum groupchange_action action, uint64_t actor, uint32_t device);

/* Returns the account's role, or GROUP_ROLE_NONE if it is not a member. */
enum group_member_role groupstate_role(const struct groupstate *s, uint64_t account);
/* Returns whether the account is a member that awaits approval by an admin. */
bool groupstate_unapproved(const struct groupstate *s, uint64_t account);

/* Returns whether the account's role allows it to send chat messages to the group. */
bool groupstate_may_send(const struct groupstate *s, uint64_t account);

/* Decodes and validates a state. Returns 0 or ERR_FORMAT. */
int groupstate_decode(struct groupstate *s, const void *p, size_t n, struct err *e);
void groupstate_encode(struct buf *out, const struct groupstate *s);

#endif
