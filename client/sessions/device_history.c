/* The history of an account's devices, needed to verify old group changes that were signed by
 * devices since removed.
 *
 * The server returns all device lists of the account. They are authenticated by their hash
 * chain, which must end at the pinned list. Only each device's identity key and last epoch are
 * retained. */
#include "base/alloc.h"
#include "client/sessions/peers.h"

#include <stdlib.h>
#include <string.h>

#define HISTORY_DEVICES_MAX 256 /* further devices are ignored */

struct device_history {
	bool verified;		  /* the hash chain has reached the pinned list */
	uint32_t next;		  /* epoch of the next list expected */
	uint8_t hash[SHA256_LEN]; /* hash of the previous list */
	unsigned n;
	struct {
		uint32_t device;
		uint32_t last_epoch; /* of the last list that contains the device */
		uint8_t identity[SIGN_PUBLIC_LEN];
	} devices[HISTORY_DEVICES_MAX];
};

void device_history_clear(struct sessions_peer *peer)
{
	free(peer->history);
	peer->history = NULL;
	peer->want_history = false;
}

void device_history_request(struct sessions_peer *peer)
{
	device_history_clear(peer);
	peer->history = xcalloc(1, sizeof *peer->history);
	peer->history->next = 1;
	peer->want_history = true;
	peer->tries = 0;
}

bool device_history_fetched(const struct sessions_peer *peer)
{
	return peer->history && !peer->want_history;
}

uint32_t device_history_next_epoch(const struct sessions_peer *peer)
{
	return peer->history->next;
}

const uint8_t *device_history_find_key(const struct sessions_peer *peer, uint32_t device,
				       uint32_t from)
{
	const struct device_history *history = peer->history;
	unsigned i;

	for (i = 0; history && history->verified && i < history->n; i++)
		if (history->devices[i].device == device)
			return history->devices[i].last_epoch >= from ?
				       history->devices[i].identity :
				       NULL;
	return NULL;
}

static void record_devices(struct device_history *history, const struct devlist *l)
{
	unsigned i, k;

	for (i = 0; i < l->n; i++) {
		const struct devlist_device *d = &l->devices[i];

		for (k = 0; k < history->n && history->devices[k].device != d->device; k++)
			;
		if (k == HISTORY_DEVICES_MAX)
			continue;
		history->n += k == history->n;
		history->devices[k].device = d->device;
		history->devices[k].last_epoch = l->epoch;
		memcpy(history->devices[k].identity, d->identity,
		       sizeof history->devices[k].identity);
	}
}

bool device_history_add_list(struct sessions_peer *peer, const void *bytes, size_t n)
{
	struct device_history *history = peer->history;
	struct devlist l;

	if (!peer->want_history || history->next > peer->list.epoch)
		return true; /* newer lists are handled by device_lists.c */
	/* No signature check is needed, because the pinned list authenticates the hash chain. */
	if (devlist_decode(&l, bytes, n, NULL) || l.account != peer->account ||
	    l.epoch != history->next ||
	    memcmp(l.previous, history->hash, sizeof history->hash) != 0 ||
	    (l.epoch == peer->list.epoch && memcmp(l.hash, peer->list.hash, sizeof l.hash) != 0)) {
		peer->want_history = false;
		return false;
	}
	record_devices(history, &l);
	memcpy(history->hash, l.hash, sizeof history->hash);
	history->next++;
	if (l.epoch == peer->list.epoch) {
		history->verified = true;
		peer->want_history = false;
	}
	return true;
}
