/* Groups as a device follows them: members by the signed changes alone, its own sender key
 * for each group, and who has it (docs/internals/encryption.md, Groups).  Inside of client/messenger/messenger.h.
 *
 *	groups.c       a group's state, its changes, calls to its shard
 *	group_change.c        changes that the user wants, and invitations
 *	sender_keys.c    keys handed out and taken, messages closed and opened
 *	group_pointers.c    messages whose bodies did not fit the mailbox */
#ifndef QUIPU_CLIENT_MESSENGER_GROUPS_H
#define QUIPU_CLIENT_MESSENGER_GROUPS_H

#include "base/proto/group_rules.h"
#include "client/messenger/messenger_impl.h"
#include "client/e2ee/key_distribution.h"
#include "client/e2ee/invitation.h"

/* Records whose bodies are to be fetched. */
struct pointers {
	size_t n, cap, next; /* next: the one that is fetched */
	struct {
		uint64_t n, offset;
	} *of;
};

/* A change of ours, to be made. */
struct wish {
	struct groupchange change; /* epoch and previous hash come when it is signed */
	uint32_t keep;		   /* rules: these bits stay as they are */
	struct invitation link;	   /* link: its seed */
	bool first;		   /* link: if there is none */
	/* join: the group's last change, as the shard says */
	uint32_t last;
	uint8_t hash[SHA256_LEN];
	bool made;
	bool misled; /* join: its link was made by another change than that says */
};

struct room {
	uint64_t group;
	struct groupstate state; /* epoch 0: no change was verified yet */
	struct handout own;	 /* our key, and who has it; key.id 0: none yet */
	/* Account -> epoch of its list, as the group was told: what comes behind that is
	 * signed by a device of that list, or a later one. */
	struct map lists;
	/* That we made or came by.  Of somebody else's, without the seed, which change made it.
	 * group 0: none. */
	struct invitation link;
	/* Messages of earlier group epochs were not encrypted for this account. */
	uint32_t readable_from;
	/* of this run */
	struct wish *wish; /* NULL: none */
	bool want_changes, want_hand, want_open;
	bool absent;	 /* to us there is no such group */
	bool broken;	 /* the server showed a change that cannot be */
	uint64_t looked; /* whose list was fetched for the next change */
	bool unvouched;	 /* the state has changes that nobody's key is known for */
	struct pointers pointers;
	unsigned tries;
	uint64_t retry_us;
	uint64_t ask_us; /* when keys that did not come are asked for; 0: none */
	unsigned asks;
	bool asking;
};

/* groups.c */
struct room *room_find(const struct crypt *x, uint64_t group);
struct room *room_meet(struct crypt *x, uint64_t group); /* found or new */
int room_load(struct crypt *x, uint64_t group);
void room_keep(struct crypt *x, const struct room *r);
void room_free(struct room *r);
void room_want_changes(struct room *r);
/* The call to a group's shard that is due; x->path and x->body are filled. */
enum call room_due(struct crypt *x, struct room *r);
void room_answer(struct crypt *x, enum call call, struct room *r, unsigned status, const char *body,
		 size_t n);

/* The shard took the change that x->body has. */
void room_wish_made(struct crypt *x, struct room *r);
/* `problem`: why it was not made; NULL: it was. */
void room_wish_ends(struct crypt *x, struct room *r, const char *problem);

/* group_change.c */
void room_load_link(const struct crypt *x, struct room *r);
/* Is this the link that we were invited by, and not made by the change that the invitation
 * names? */
bool room_is_misled(const struct room *r, const struct groupchange *c);
/* A link that was made: whoever shows us an invitation by it later has to name this change. */
void room_link_made(struct crypt *x, struct room *r, const struct groupchange *c);
enum call room_wish_due(struct crypt *x, struct room *r);
void room_wish_answer(struct crypt *x, struct room *r, unsigned status, const char *body, size_t n);

/* group_pointers.c */
void pointers_release(struct pointers *p);
void pointers_add(struct pointers *p, const struct client_letter *l);
/* Is one before this letter still to be fetched? */
bool pointers_hold(const struct pointers *p, const struct client_letter *l);
bool room_body_due(struct crypt *x, const struct room *r);
void room_body_answer(struct crypt *x, struct room *r, unsigned status, const char *json, size_t n);

/* sender_keys.c */
void room_keep_own(struct crypt *x, struct room *r);
void room_load_own(struct crypt *x, struct room *r);
enum client_packed room_pack(struct crypt *x, const struct client_entry *e,
			     struct client_parcel *out, const char **problem);
enum client_opened room_open(struct crypt *x, const struct client_letter *l, struct buf *content,
			     struct buf *sealed);
/* A member's device gave us its key. */
void room_take_key(struct crypt *x, uint64_t account, uint32_t device, const struct span *data);
/* A member has not got our keys, of this group or another. */
void room_hand_again(struct crypt *x, struct room *r, const struct person *p);
/* The account has a new holder, who must not obtain the sender keys that the previous holder
 * received. Rotates the current key if the account has it. */
void room_revoke_keys(struct crypt *x, struct room *r, uint64_t account);
/* Outside of the engine's calls. */
bool room_turn(struct crypt *x, struct room *r);

#endif
