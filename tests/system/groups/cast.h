/* The accounts of workloads/hostile_groups.c, and what its parts share.
 *
 * The creator and a member are honest, and only admins may add members. The server has the keys of
 * another member, of an outsider and of the creator's laptop. Rights are granted only during the
 * setup, so whatever a device must reject once, it must reject from then on.
 *
 *	server.c   drops, delays and replays records, and freezes or forks a device's history
 *	forgery.c  invents messages and changes */
#ifndef QUIPU_TESTS_SYSTEM_GROUPS_CAST_H
#define QUIPU_TESTS_SYSTEM_GROUPS_CAST_H

#include "client/sessions/group_table.h"
#include "tests/system/world.h"

#define TEXTS_MAX 2048
#define CUTOFF_US (125 * SECONDS) /* after a device has learned of the laptop's removal */

enum { CREATOR, MEMBER, VICTIMS };
enum { ACCOMPLICE, OUTSIDER, LAPTOP, ATTACKERS };

struct victim {
	struct device *d;
	bool frozen;		     /* it is shown no further real change */
	bool forked;		     /* it may have applied a change that the real history lacks */
	bool never_caught_up;	     /* its inbox seems to have no end */
	uint64_t refused_until_us;   /* its fetches fail until then */
	uint64_t fetched_us;	     /* of its last successful fetch */
	uint8_t noticed[SHA256_LEN]; /* the hash of the last applicable notice that it has got */
	struct buf offered;	     /* a change for its next fetch */
	struct buf records;	     /* its real records, as length-prefixed frames */
	uint8_t placeholder[16];     /* the ID of the accomplice's last undecryptable message */
	/* When it learned of the laptop's removal, or 0, and its sender key at that time. */
	uint64_t informed_us;
	uint32_t key_id, key_iteration;
	bool rejects_laptop; /* it has fetched the changes after the cutoff */
};

struct attacker {
	struct device *d;
	uint64_t account;
	uint32_t device;
	struct sign_key key;
	struct devlist list;
	struct sender_key sender_keys[VICTIMS];
};

extern struct cast {
	uint64_t group;
	struct victim victims[VICTIMS];
	struct attacker attackers[ATTACKERS];
	uint32_t removal_epoch; /* of the creator's first list without the laptop, or 0 */
	bool conflicting;	/* members have a reason to report different histories */
	/* The text of a message is "g" and its index here. */
	struct {
		uint64_t author;
		const char *forbidden; /* why no victim may show it, or NULL */
	} texts[TEXTS_MAX];
	unsigned n_texts;
} cast;

#define FOR_VICTIMS(v) for (struct victim *v = cast.victims; v < cast.victims + VICTIMS; v++)

/* Returns the group's state on a victim's device. */
static inline const struct groupstate *view_of(const struct victim *v)
{
	return sessions_group_state(v->d->q->sessions, cast.group);
}

/* server.c */
struct victim *victim_of(const struct device *d); /* or NULL */
bool group_server_on_frame(struct device *d, struct wire *frame);
void group_server_on_response(struct device *d, const struct client_request *request,
			      struct forged_response *response);
/* Delivers a record of the group. An event has no sender, and without a body causes a fetch. */
bool group_server_deliver(struct victim *v, const struct attacker *from, unsigned message_class,
			  const uint8_t mid[16], struct bytes body);
void group_server_replay(struct victim *v);

/* forgery.c */
/* Copies the keys of a device, and gives each victim a sender key in its name. */
void forgery_steal_keys(struct attacker *a);
/* Registers a message, and returns its text, which is valid until the next call. */
const char *forgery_new_text(uint64_t author, const char *forbidden);
void forge_message(struct victim *v);
/* Leaves an undecryptable message, or fills it with new content. */
void forge_resend(struct victim *v);
/* The first offers a change that the victim must reject, the second one that it may accept. */
void forge_privilege(struct victim *v);
void forge_fork(struct victim *v);

#endif
