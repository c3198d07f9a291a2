/* Fetches the bodies of group messages that arrived while the inbox was over its quota.
 *
 * Such a record is a pointer (flag 32): it holds only the message's signature, and its offset in
 * the group's shard. The bodies are fetched in order and later messages are deferred, so that a
 * sender key chain never has to skip too far. */
#include "base/alloc.h"
#include "client/sessions/deferred.h"
#include "client/sessions/directory.h"
#include "client/sessions/group_table.h"
#include "client/sessions/groups/pointers.h"
#include "client/sessions/in_flight.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

void group_pointers_release(struct group_pointers *p)
{
	free(p->entries);
	memset(p, 0, sizeof *p);
}

bool group_pointers_must_wait(const struct group_pointers *p,
			      const struct delivery_in_envelope *envelope)
{
	return p->next < p->n && envelope->record.n > p->entries[p->next].n;
}

void group_pointers_add(struct group_pointers *p, const struct delivery_in_envelope *envelope)
{
	/* Deferred envelopes are retried repeatedly, so ignore those already queued. */
	if (p->n && envelope->record.n <= p->entries[p->n - 1].n)
		return;
	ARRAY_MAKE_ROOM(p->entries, p->n, p->cap, 16);
	p->entries[p->n].n = envelope->record.n;
	p->entries[p->n].lamport = envelope->record.lamport;
	p->entries[p->n++].offset = envelope->offset;
}

bool groups_prepare_body_request(struct session_manager *m, const struct sessions_group *g)
{
	const struct group_pointers *p = &g->pointers;

	if (p->next == p->n)
		return false;
	snprintf(m->request->path, sizeof m->request->path,
		 "/v1/groups/%016" PRIx64 "/messages?offset=%" PRIu64 "&lamport=%" PRIu64, g->group,
		 p->entries[p->next].offset, p->entries[p->next].lamport);
	return true;
}

void groups_on_body_response(struct session_manager *m, struct sessions_group *g, unsigned status,
			     const char *json, size_t n)
{
	struct group_pointers *p = &g->pointers;
	uint64_t record_n = p->entries[p->next++].n;
	struct buf body = BUF_INIT;

	g->tries = 0;
	/* If the body is no longer available, the message is reported as unreadable. */
	if (status == 200)
		directory_parse_body(json, n, &body);
	deferred_retry_fetched(m, &g->deferred, record_n, &body);
	buf_release(&body);
	if (p->next == p->n) {
		group_pointers_release(p);
		g->want_decrypt = true;
	}
}
