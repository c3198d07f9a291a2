/* The messenger's private state for each group: the membership derived from signed changes, and
 * this device's sender key. See docs/internals/encryption.md.
 *
 *   groups.c          fetches and verifies group changes
 *   group_change.c    submits changes and manages invites
 *   sender_keys.c     distributes sender keys, encrypts and decrypts
 *   group_pointers.c  fetches bodies that were not stored in the inbox */
#ifndef QUIPU_CLIENT_MESSENGER_GROUPS_H
#define QUIPU_CLIENT_MESSENGER_GROUPS_H

#include "base/proto/group_rules.h"
#include "client/messenger/messenger_impl.h"
#include "client/e2ee/key_distribution.h"
#include "client/e2ee/invitation.h"

/* A queue of inbox records whose bodies must be fetched. */
struct pointers {
	size_t n, cap, next; /* `next` is the index of the record being fetched */
	struct {
		uint64_t n, offset;
	} *of;
};

/* A change requested by the user that is not yet complete. */
struct wish {
	struct groupchange change; /* the epoch and previous hash are set when signing */
	uint32_t keep;		   /* for a rules change: bits to preserve */
	struct invitation link;	   /* for a new invite: its seed */
	bool first;		   /* for a new invite: do not replace an existing one */
	/* For a join: the epoch and hash of the latest change, as reported by the server. */
	uint32_t last;
	uint8_t hash[SHA256_LEN];
	bool made;
	bool misled; /* for a join: the invitation has the wrong change hash */
};

struct room {
	uint64_t group;
	struct groupstate state; /* its epoch is 0 until a change is verified */
	struct handout own;	 /* key.id is 0 until the first key is generated */
	/* Maps an account to the latest device list epoch recorded in the group. Later changes
	 * by that account must be signed by a device on that list or a newer one. */
	struct map lists;
	/* The invite that this device created or joined with. For another member's invite only
	 * the change hash is known. invite.group is 0 if there is none. */
	struct invitation link;
	/* Messages of earlier group epochs were not encrypted for this account. */
	uint32_t readable_from;
	/* The remaining fields are not persisted. */
	struct wish *wish; /* may be NULL */
	bool want_changes, want_hand, want_open;
	bool absent;	 /* the server returned 404 for the group */
	bool broken;	 /* the server returned an invalid change */
	uint64_t looked; /* account whose device list the next change requires */
	bool unvouched;	 /* the latest changes have no verifiable signature */
	struct pointers pointers;
	unsigned tries;
	uint64_t retry_us;
	uint64_t ask_us; /* when to request missing sender keys, or 0 */
	unsigned asks;
	bool asking;
};

/* groups.c */
struct room *room_find(const struct crypt *m, uint64_t group);
struct room *room_meet(struct crypt *m, uint64_t group);
int room_load(struct crypt *m, uint64_t group);
void room_keep(struct crypt *m, const struct room *g);
void room_free(struct room *g);
void room_want_changes(struct room *g);

/* Returns the request that is due for this group, after filling in m->path and m->body. */
enum call room_due(struct crypt *m, struct room *g);
void room_answer(struct crypt *m, enum call call, struct room *g, unsigned status, const char *body,
		 size_t n);

/* Applies the change in m->body after the server has accepted it. */
void room_wish_made(struct crypt *m, struct room *g);

/* Completes the pending change and notifies the application. `problem` is NULL on success. */
void room_wish_ends(struct crypt *m, struct room *g, const char *problem);

/* group_change.c */
void room_load_link(const struct crypt *m, struct room *g);

/* Returns true if `c` creates this device's invite key but does not have the hash given in the
 * invitation, which means that the server substituted the group. */
bool room_is_misled(const struct room *g, const struct groupchange *c);

/* Records the hash of a change that created an invite, to validate later invitations. */
void room_link_made(struct crypt *m, struct room *g, const struct groupchange *c);
enum call room_wish_due(struct crypt *m, struct room *g);
void room_wish_answer(struct crypt *m, struct room *g, unsigned status, const char *body, size_t n);

/* group_pointers.c */
void pointers_release(struct pointers *p);
void pointers_add(struct pointers *p, const struct client_letter *envelope);

/* Returns true if the envelope must wait for the body of an earlier record. */
bool pointers_hold(const struct pointers *p, const struct client_letter *envelope);
bool room_body_due(struct crypt *m, const struct room *g);
void room_body_answer(struct crypt *m, struct room *g, unsigned status, const char *json, size_t n);

/* sender_keys.c */
void room_keep_own(struct crypt *m, struct room *g);
void room_load_own(struct crypt *m, struct room *g);
enum client_packed room_pack(struct crypt *m, const struct client_entry *e,
			     struct client_parcel *out, const char **problem);
enum client_opened room_open(struct crypt *m, const struct client_letter *envelope,
			     struct buf *content, struct buf *stored);

/* Stores a sender key received from a member's device. */
void room_take_key(struct crypt *m, uint64_t account, uint32_t device, const struct span *data);

/* Resends the current and recent sender keys to a member that requested them. */
void room_hand_again(struct crypt *m, struct room *g, const struct person *contact);
/* The account has a new holder, who must not obtain the sender keys that the previous holder
 * received. Rotates the current key if the account has it. */
void room_revoke_keys(struct crypt *m, struct room *g, uint64_t account);

/* Retries deferred messages and distributes keys. Returns true if it made progress. Must not be
 * called from an engine callback. */
bool room_turn(struct crypt *m, struct room *g);

#endif
