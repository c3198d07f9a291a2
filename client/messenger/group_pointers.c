/* Fetches the bodies of group messages that arrived while the inbox was over its quota.
 *
 * Such a record is a pointer (flag 32): it holds only the message's offset in the group's
 * shard. The bodies are fetched in order and later messages are deferred, so that a sender key
 * chain never has to skip too far. */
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

bool pointers_hold(const struct pointers *p, const struct client_letter *envelope)
{
	return p->next < p->n && envelope->record.n > p->of[p->next].n;
}

void pointers_add(struct pointers *p, const struct client_letter *envelope)
{
	/* Deferred envelopes are retried repeatedly, so ignore those already queued. */
	if (p->n && envelope->record.n <= p->of[p->n - 1].n)
		return;
	if (p->n == p->cap) {
		p->cap = p->cap ? 2 * p->cap : 16;
		p->of = xrealloc(p->of, p->cap * sizeof *p->of);
	}
	p->of[p->n].n = envelope->record.n;
	p->of[p->n++].offset = envelope->offset;
}

bool room_body_due(struct crypt *m, const struct room *g)
{
	const struct pointers *p = &g->pointers;

	if (p->next == p->n)
		return false;
	snprintf(m->path, sizeof m->path, "/v1/groups/%016" PRIx64 "/messages?offset=%" PRIu64,
		 g->group, p->of[p->next].offset);
	return true;
}

void room_body_answer(struct crypt *m, struct room *g, unsigned status, const char *json, size_t n)
{
	struct pointers *p = &g->pointers;
	uint64_t record_n = p->of[p->next++].n;
	struct buf body = BUF_INIT;

	/* If the body is no longer available, the message is reported as unreadable. */
	if (status == 200)
		directory_body(json, n, &body);
	crypt_open_body(m, record_n, &body);
	buf_release(&body);
	if (p->next == p->n) {
		pointers_release(p);
		g->want_open = true;
	}
}
