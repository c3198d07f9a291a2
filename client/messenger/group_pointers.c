/* Messages to a group that came while the mailbox was full: their records have no body
 * (flag 32), and name the place where the group's shard still has it.  The bodies are
 * fetched one after the other, and what came behind them waits, so that the sender's chain
 * never has to jump far. */
#include "base/alloc.h"
#include "client/messenger/groups.h"
#include "client/messenger/directory.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

void pointers_release(struct pointers *p)
{
	free(p->of);
	memset(p, 0, sizeof *p);
}

bool pointers_hold(const struct pointers *p, const struct client_letter *l)
{
	return p->next < p->n && l->record.n > p->of[p->next].n;
}

void pointers_add(struct pointers *p, const struct client_letter *l)
{
	/* In the order of the inbox, each once, however often its letter is looked at. */
	if (p->n && l->record.n <= p->of[p->n - 1].n)
		return;
	if (p->n == p->cap) {
		p->cap = p->cap ? 2 * p->cap : 16;
		p->of = xrealloc(p->of, p->cap * sizeof *p->of);
	}
	p->of[p->n].n = l->record.n;
	p->of[p->n++].offset = l->offset;
}

bool room_body_due(struct crypt *x, const struct room *r)
{
	const struct pointers *p = &r->pointers;

	if (p->next == p->n)
		return false;
	snprintf(x->path, sizeof x->path, "/v1/groups/%016" PRIx64 "/messages?offset=%" PRIu64,
		 r->group, p->of[p->next].offset);
	return true;
}

void room_body_answer(struct crypt *x, struct room *r, unsigned status, const char *json, size_t n)
{
	struct pointers *p = &r->pointers;
	uint64_t letter = p->of[p->next++].n;
	struct buf body = BUF_INIT;

	/* Without one it was too late: the message is shown as one that cannot be read. */
	if (status == 200)
		directory_body(json, n, &body);
	crypt_open_body(x, letter, &body);
	buf_release(&body);
	if (p->next == p->n) {
		pointers_release(p);
		r->want_open = true;
	}
}
