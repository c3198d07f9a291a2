/* Phones of some accounts, whole but for the network: engine, encryption, key store and
 * a store that can crash; with a server of a page that keeps device lists, prekeys and
 * inboxes.  Everything that it ever saw is kept, to be searched for what it must not
 * see. */
#ifndef QUIPU_TESTS_LIB_MESSENGER_FIXTURE_H
#define QUIPU_TESTS_LIB_MESSENGER_FIXTURE_H

#include "base/proto/devlist.h"
#include "base/proto/group_rules.h"
#include "base/proto/prekey.h"
#include "client/messenger/messenger.h"
#include "client/store/store_mem.h"

enum { PHONES_MAX = 6 };

struct phone {
	struct clock clock; /* first */
	struct phones *all;
	uint64_t account;
	uint32_t device;
	struct rand rand;
	struct sign_key ik; /* of one that phone_link() made */
	struct store_mem mem;
	struct vault *vault;
	struct messenger *crypt;
	struct client *client;
	bool offline, connected;
	bool removed;	/* by the server; its account's list names it still */
	uint64_t told;	/* deliver went up to this n on this connection */
	struct buf log; /* "text\n" for each text received, "?\n" unreadable */
	unsigned settled, refused, identity, devices, alarms, unreadable;
	char problem[32];
	unsigned changed;   /* groups, by us */
	char unchanged[32]; /* why the last one was not */
	struct buf sent;    /* what `sent` finds: mid, class, lv sealed ... */
};

struct shelf { /* what the server has of a device */
	uint64_t account;
	uint32_t device;
	struct prekeys keys;
	unsigned next_one, next_kem;
};

struct piece { /* a record of an inbox */
	uint64_t to, n, from, seq, lamport, group, time_ms;
	uint32_t device, list, flags, ttl;
	uint8_t cls, mid[16];
	struct buf body, keys; /* keys: CBOR */
	bool pointer;	       /* the body is fetched by the piece's place */
};

struct phones {
	uint64_t now_us, lamport;
	unsigned n;
	struct phone phone[PHONES_MAX];
	struct shelf shelf[PHONES_MAX];
	struct buf lists[PHONES_MAX]; /* newest list of the account of phone i, */
	struct buf older[PHONES_MAX]; /* and all that there were: lv each */
	struct piece *pieces;
	size_t n_pieces, cap_pieces;
	unsigned takes, lists_asked, mismatches;
	uint64_t group; /* there is one at most */
	struct groupstate room;
	struct buf changes;    /* lv each */
	uint64_t lie_ms;       /* the time that the server says; 0: as it is */
	unsigned lose_acks;    /* so many acks are not said, */
	unsigned lose_changes; /* nor answers to changes of the group */
	uint64_t full;	       /* this account's mailbox: groups leave pointers */
	unsigned lose_keys;    /* so many group keys are acked and never come, */
	unsigned spoil_keys;   /* or come damaged */
	struct buf seen;       /* all bytes that the server got or gave */
};

void phones_init(struct phones *w, unsigned n, uint64_t seed);
void phones_release(struct phones *w);
/* Phone i is a device of its own account, 0x100 + i, number 1. */
void phone_open(struct phones *w, unsigned i);
/* It dies; `survive` of what it had not synced is there; it starts again. */
void phone_crash(struct phones *w, unsigned i, size_t survive);
/* Until nobody has anything to do now. */
void phones_run(struct phones *w);
void phones_pass(struct phones *w, uint64_t ms);
void phone_say(struct phones *w, unsigned from, unsigned to, const char *text);
/* Have a change of the group made, by everybody whom `members` has a bit for. */
void phone_group(struct phones *w, unsigned from, uint64_t group, enum groupchange_action action,
		 unsigned members);
/* Phone i becomes one more device of the account of phone `of`, which makes its lists. */
void phone_link(struct phones *w, unsigned i, unsigned of);
void phone_say_group(struct phones *w, unsigned from, uint64_t group, const char *text);
/* Its server logs phone i out, and nobody signs a list without it. */
void phone_remove(struct phones *w, unsigned i);
/* All that came and was read, "text\n" each. */
const char *phone_log(struct phone *p);

#endif
