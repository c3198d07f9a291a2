/* Devices that an account had: who follows a group from its first change on meets
 * signatures of devices that are on no list any more.
 *
 * The server keeps all lists of an account and hands them out from any epoch on.  It is
 * believed in none: each list is named by the hash in the next one, up to the newest,
 * which is pinned.  What is left of them is who was listed until when. */
#include "base/alloc.h"
#include "client/messenger/messenger_impl.h"

#include <stdlib.h>
#include <string.h>

#define PAST_DEVICES_MAX 256 /* as many have left; then a later one is unknown */

struct past {
	bool whole;		  /* it leads to the pinned list */
	uint32_t next;		  /* epoch of the list that is to come */
	uint8_t hash[SHA256_LEN]; /* of the one before */
	unsigned n;
	struct {
		uint32_t device, until; /* the last list that names it */
		uint8_t identity[SIGN_PUBLIC_LEN];
	} of[PAST_DEVICES_MAX];
};

void crypt_past_forget(struct person *p)
{
	free(p->past);
	p->past = NULL;
	p->want_past = false;
}

void crypt_past_want(struct person *p)
{
	crypt_past_forget(p);
	p->past = xcalloc(1, sizeof *p->past);
	p->past->next = 1;
	p->want_past = true;
	p->tries = 0;
}

bool crypt_past_known(const struct person *p)
{
	return p->past && !p->want_past;
}

uint32_t crypt_past_next(const struct person *p)
{
	return p->past->next;
}

const uint8_t *crypt_past_device(const struct person *p, uint32_t device, uint32_t from)
{
	const struct past *a = p->past;
	unsigned i;

	for (i = 0; a && a->whole && i < a->n; i++)
		if (a->of[i].device == device)
			return a->of[i].until >= from ? a->of[i].identity : NULL;
	return NULL;
}

static void note(struct past *a, const struct devlist *l)
{
	unsigned i, k;

	for (i = 0; i < l->n; i++) {
		const struct devlist_device *d = &l->devices[i];

		for (k = 0; k < a->n && a->of[k].device != d->device; k++)
			;
		if (k == PAST_DEVICES_MAX)
			continue;
		a->n += k == a->n;
		a->of[k].device = d->device;
		a->of[k].until = l->epoch;
		memcpy(a->of[k].identity, d->identity, sizeof a->of[k].identity);
	}
}

bool crypt_past_take(struct person *p, const void *bytes, size_t n)
{
	struct past *a = p->past;
	struct devlist l;

	if (!p->want_past || a->next > p->list.epoch)
		return true; /* newer than the pinned one: it has its own way */
	/* Its signature says no more than the hash: whoever signed the newest list vouches
	 * for all before it. */
	if (devlist_decode(&l, bytes, n, NULL) || l.account != p->account || l.epoch != a->next ||
	    memcmp(l.previous, a->hash, sizeof a->hash) != 0 ||
	    (l.epoch == p->list.epoch && memcmp(l.hash, p->list.hash, sizeof l.hash) != 0)) {
		p->want_past = false;
		return false;
	}
	note(a, &l);
	memcpy(a->hash, l.hash, sizeof a->hash);
	a->next++;
	if (l.epoch == p->list.epoch) {
		a->whole = true;
		p->want_past = false;
	}
	return true;
}
