/* Who may change what in a group: one pure function, run by the home shard when it
 * applies a change and by every client that follows the chain, so that all agree on
 * who is in, or all refuse.
 *
 * There is one owner, and any number of admins.  One's standing must be:
 *
 *   add             plain, or admin where the rules say so; adds as plain
 *   title, timer    plain, or admin where the rules say so
 *   rules, link     admin
 *   remove          admin, and above each one who is removed.  It ends the link too:
 *                   whoever is removed may know it
 *   role            admin, above the target, and gives no role above the own; an owner
 *                   who makes an owner becomes admin.  An admin may step down alone
 *   leave, gone     any; an owner's place goes to the first of the highest standing
 *                   by account number
 *   join            nobody yet, and the link's signature
 *   reregistered    any; the actor becomes a plain member, and ownership passes on as for
 *                   leave. The only member of a group remains its owner
 *   approve         admin
 *
 * Under GROUPRULES_APPROVAL a re-registered member is unapproved: it receives no sender keys,
 * can make no change except leave, and is last in line for ownership. This ends when an admin
 * approves it, when it receives a higher role, or when the rule is switched off.
 *
 * Bytes of the state, numbers little endian: group u64, epoch u32, hash 32, rules u32,
 * timer u32, link key 32 (zeros: none), title lv, n varint, n members ascending
 * { account u64, standing u8, plus 128 if unapproved }. */
#ifndef QUIPU_BASE_PROTO_GROUP_RULES_H
#define QUIPU_BASE_PROTO_GROUP_RULES_H

#include "base/proto/group_change.h"

#define GROUPSTATE_MEMBERS_MAX 1024
#define GROUPSTATE_BYTES_MAX (84 + 2 + GROUPCHANGE_DATA_MAX + 2 + GROUPSTATE_MEMBERS_MAX * 9)

/* Bits of `rules`: only admins may. */
enum {
	GROUPRULES_ADD = 1,
	GROUPRULES_INFO = 2,
	GROUPRULES_SEND = 4,
	GROUPRULES_APPROVAL = 8, /* readmit a re-registered member */
	GROUPRULES_ALL = 15
};

struct groupstate {
	uint64_t group; /* 0: not created yet */
	uint32_t epoch;
	uint32_t n; /* of members; 0 when the last one has left */
	uint32_t rules;
	uint32_t timer; /* seconds until messages disappear; 0: they stay */
	uint16_t title_len;
	uint8_t title[GROUPCHANGE_DATA_MAX];	  /* sealed */
	uint8_t hash[SHA256_LEN];		  /* of the last change */
	uint8_t link[SIGN_PUBLIC_LEN];		  /* zeros: nobody can join by one */
	uint64_t members[GROUPSTATE_MEMBERS_MAX]; /* ascending */
	uint8_t standing[GROUPSTATE_MEMBERS_MAX]; /* enum group_standing of each */
	bool unapproved[GROUPSTATE_MEMBERS_MAX];  /* only plain members can be */
};

/* Verdicts, and the problem that a client is told. */
#define GROUP_VERDICTS(X)                                                   \
	X(GROUP_ACCEPTED, "ok")                                             \
	X(GROUP_STALE, "group-epoch")	  /* made for another epoch */      \
	X(GROUP_FORKED, "group-history")  /* this epoch, another history */ \
	X(GROUP_EXISTS, "exists")	  /* create: it does */             \
	X(GROUP_UNKNOWN, "not-found")	  /* another group, or none yet */  \
	X(GROUP_NOT_MEMBER, "not-member") /* the actor */                   \
	X(GROUP_LOW, "role")		  /* the actor's standing */        \
	X(GROUP_NO_TARGET, "no-target")	  /* a target is no member */       \
	X(GROUP_MEMBER, "member")	  /* who is to come in is in */     \
	X(GROUP_FULL, "group-full")                                         \
	X(GROUP_NO_LINK, "link")    /* no link, or not signed by it */      \
	X(GROUP_BAD_RULES, "rules") /* unknown bits */

enum group_verdict {
#define X(name, problem) name,
	GROUP_VERDICTS(X)
#undef X
};
const char *group_verdict_name(enum group_verdict v);

/* Make the change, or refuse it and leave the state as it is.  An empty state is all
 * zeros.  The caller has checked the actor's signature (groupchange_verify), and for a
 * statement that the home shard made it; a join's link is checked here. */
enum group_verdict group_rules(struct groupstate *s, const struct groupchange *c);

/* Begin the change that comes next: group, epoch, previous, action, actor, device. */
void groupstate_next(const struct groupstate *s, struct groupchange *c,
		     enum groupchange_action action, uint64_t actor, uint32_t device);
enum group_standing groupstate_standing(const struct groupstate *s, uint64_t account);
/* Returns whether the account is a member that awaits approval by an admin. */
bool groupstate_unapproved(const struct groupstate *s, uint64_t account);
/* May this account send messages (protocol, class 1)? */
bool groupstate_may_send(const struct groupstate *s, uint64_t account);

/* ERR_FORMAT. */
int groupstate_decode(struct groupstate *s, const void *p, size_t n, struct err *e);
void groupstate_encode(struct buf *out, const struct groupstate *s);

#endif
