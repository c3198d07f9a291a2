/* Turns the loaded messages (message_history.h) into a timeline: sorts them, applies edits,
 * reactions and deletions, links replies and numbers the attachments. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/proto/message_class.h"
#include "tools/quipu/message_history.h"

#include <stdlib.h>
#include <string.h>

/* Our own account. It is global because qsort() passes no context to the comparator. */
static uint64_t sort_self;

static uint64_t author_of(const struct msg *m)
{
	return m->outgoing ? sort_self : m->from;
}

static int compare_messages(const void *a, const void *b)
{
	const struct msg *x = *(struct msg *const *)a, *y = *(struct msg *const *)b;
	uint64_t lx = x->lamport ? x->lamport : UINT64_MAX;
	uint64_t ly = y->lamport ? y->lamport : UINT64_MAX;

	if (lx != ly)
		return lx < ly ? -1 : 1;
	if (author_of(x) != author_of(y))
		return author_of(x) < author_of(y) ? -1 : 1;
	if (x->device != y->device)
		return x->device < y->device ? -1 : 1;
	return x->seq < y->seq ? -1 : x->seq > y->seq;
}

/* ---- Edits, reactions and deletions ------------------------------------------------------ */

#define EDIT_WINDOW_MS (24 * 3600000ull) /* how long a message stays editable */

static void replace_text(struct msg *m, const struct msg *update)
{
	free(m->body);
	m->body = xmalloc(update->len + 1u);
	memcpy(m->body, update->body, update->len + 1u);
	m->len = update->len;
}

static void set_reaction(char out[CONTENT_REACTION_MAX + 1], const struct msg *update)
{
	size_t n = update->len <= CONTENT_REACTION_MAX ? update->len : 0;

	memcpy(out, update->body, n);
	out[n] = 0;
}

/* Applies `update` to `m`. Only the author can edit or delete, and a deletion is permanent. */
static void apply_update(struct msg *m, const struct msg *update)
{
	bool same_author = m->outgoing == update->outgoing && m->from == update->from;

	if (m->deleted)
		return;
	if (update->kind == CONTENT_REACTION) {
		set_reaction(update->outgoing ? m->own_reaction : m->peer_reaction, update);
	} else if (update->kind == CONTENT_DELETE && same_author) {
		m->deleted = true;
		m->len = 0;
		m->body[0] = 0;
	} else if (update->kind == CONTENT_EDIT && same_author &&
		   update->time_ms < m->time_ms + EDIT_WINDOW_MS) {
		replace_text(m, update);
		m->edited = true;
	}
}

/* Returns true if `m` refers to `to`. The author is compared too, because two senders can use
 * the same message ID. */
static bool refers_to(const struct msg *m, const struct msg *to, uint64_t self)
{
	return to && to->peer == m->peer && memcmp(to->mid, m->ref, 16) == 0 &&
	       m->ref_sender == (to->outgoing ? self : to->from);
}

void history_link_reply(const struct history *history, struct msg *m, uint64_t self)
{
	size_t i;

	for (i = history->n; i-- && !m->reply_to && m->kind == CONTENT_REPLY;)
		if (history->msg[i]->cls == CLASS_MESSAGE && refers_to(m, history->msg[i], self))
			m->reply_to = history->msg[i];
}

static void apply_all_updates(struct history *history, uint64_t self)
{
	struct map by_mid;
	size_t i;

	map_init(&by_mid);
	for (i = 0; i < history->n; i++) {
		struct msg *m = history->msg[i], *target;

		if (m->cls == CLASS_MESSAGE) {
			target = m->kind == CONTENT_REPLY ? map_get(&by_mid, get_u64(m->ref)) :
							    NULL;
			m->reply_to = refers_to(m, target, self) ? target : NULL;
			map_put(&by_mid, get_u64(m->mid), m);
			continue;
		}
		if (m->state == MSG_REJECTED ||
		    (m->kind != CONTENT_EDIT && m->kind != CONTENT_REACTION &&
		     m->kind != CONTENT_DELETE))
			continue;
		target = map_get(&by_mid, get_u64(m->ref));
		if (refers_to(m, target, self))
			apply_update(target, m);
	}
	map_release(&by_mid);
}

/* Clears the flag of accepted message requests. A request was accepted if we have sent a
 * message to its author, or if a later message from the author has no flag. */
static void clear_accepted_requests(struct history *history)
{
	struct map accepted;
	size_t i;

	map_init(&accepted);
	for (i = 0; i < history->n; i++)
		if (history->msg[i]->outgoing && history->msg[i]->cls == CLASS_MESSAGE)
			map_put(&accepted, history->msg[i]->peer, history);
	for (i = history->n; i--;) {
		struct msg *m = history->msg[i];

		if (m->request)
			m->request = !map_get(&accepted, m->peer);
		else if (!m->outgoing && m->cls == CLASS_MESSAGE)
			map_put(&accepted, m->peer, history);
	}
	map_release(&accepted);
}

/* Deleted attachments keep their numbers, so that later numbers stay stable. */
static void number_files(struct history *history)
{
	size_t i;

	history->n_files = 0;
	for (i = 0; i < history->n; i++) {
		history->msg[i]->file_no = history->n_files + 1;
		history->n_files += history->msg[i]->n_files;
	}
}

void history_sort(struct history *history, uint64_t self)
{
	sort_self = self;
	if (history->n)
		qsort(history->msg, history->n, sizeof *history->msg, compare_messages);
	apply_all_updates(history, self);
	clear_accepted_requests(history);
	number_files(history);
}
