/* Turns the loaded messages (message_history.h) into a timeline: sorts them, applies edits, reactions and
 * deletions, links replies and numbers the attachments. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "tools/quipu/message_history.h"

#include <stdlib.h>
#include <string.h>

/* qsort() has no argument. */
static uint64_t sort_self;

static uint64_t author(const struct msg *m)
{
	return m->mine ? sort_self : m->from;
}

static int by_place(const void *a, const void *b)
{
	const struct msg *x = *(struct msg *const *)a, *y = *(struct msg *const *)b;
	uint64_t lx = x->lamport ? x->lamport : UINT64_MAX;
	uint64_t ly = y->lamport ? y->lamport : UINT64_MAX;

	if (lx != ly)
		return lx < ly ? -1 : 1;
	if (author(x) != author(y))
		return author(x) < author(y) ? -1 : 1;
	if (x->device != y->device)
		return x->device < y->device ? -1 : 1;
	return x->seq < y->seq ? -1 : x->seq > y->seq;
}

/* ---- what later messages make of earlier ones ------------------------------ */

#define EDIT_MS (24 * 3600000ull) /* so long after it a text can be changed */

static void replace_text(struct msg *m, const struct msg *by)
{
	free(m->body);
	m->body = xmalloc(by->len + 1u);
	memcpy(m->body, by->body, by->len + 1u);
	m->len = by->len;
}

static void react(char out[CONTENT_REACTION_MAX + 1], const struct msg *by)
{
	size_t n = by->len <= CONTENT_REACTION_MAX ? by->len : 0;

	memcpy(out, by->body, n);
	out[n] = 0;
}

/* Only the author changes or deletes; a deletion is for ever. */
static void amend(struct msg *m, const struct msg *by)
{
	bool author = m->mine == by->mine && m->from == by->from;

	if (m->deleted)
		return;
	if (by->kind == CONTENT_REACTION) {
		react(by->mine ? m->mine_reaction : m->peer_reaction, by);
	} else if (by->kind == CONTENT_DELETE && author) {
		m->deleted = true;
		m->len = 0;
		m->body[0] = 0;
	} else if (by->kind == CONTENT_EDIT && author && by->time_ms < m->time_ms + EDIT_MS) {
		replace_text(m, by);
		m->edited = true;
	}
}

/* `m` names it; whoever gets an id twice has it from two people. */
static bool refers(const struct msg *m, const struct msg *to, uint64_t self)
{
	return to && to->peer == m->peer && memcmp(to->mid, m->ref, 16) == 0 &&
	       m->ref_sender == (to->mine ? self : to->from);
}

void book_answered(const struct book *b, struct msg *m, uint64_t self)
{
	size_t i;

	for (i = b->n; i-- && !m->answers && m->kind == CONTENT_REPLY;)
		if (b->msg[i]->cls == CLASS_MESSAGE && refers(m, b->msg[i], self))
			m->answers = b->msg[i];
}

static void amend_all(struct book *b, uint64_t self)
{
	struct map by_mid;
	size_t i;

	map_init(&by_mid);
	for (i = 0; i < b->n; i++) {
		struct msg *m = b->msg[i], *of;

		if (m->cls == CLASS_MESSAGE) {
			of = m->kind == CONTENT_REPLY ? map_get(&by_mid, get_u64(m->ref)) : NULL;
			m->answers = refers(m, of, self) ? of : NULL;
			map_put(&by_mid, get_u64(m->mid), m);
			continue;
		}
		if (m->state == MSG_REFUSED ||
		    (m->kind != CONTENT_EDIT && m->kind != CONTENT_REACTION &&
		     m->kind != CONTENT_DELETE))
			continue;
		of = map_get(&by_mid, get_u64(m->ref));
		if (refers(m, of, self))
			amend(of, m);
	}
	map_release(&by_mid);
}

/* What comes without the flag after a request says that somebody was let in. */
static void admit(struct book *b)
{
	struct map known;
	size_t i;

	map_init(&known);
	for (i = 0; i < b->n; i++)
		if (b->msg[i]->mine && b->msg[i]->cls == CLASS_MESSAGE)
			map_put(&known, b->msg[i]->peer, b);
	for (i = b->n; i--;) {
		struct msg *m = b->msg[i];

		if (m->request)
			m->request = !map_get(&known, m->peer);
		else if (!m->mine && m->cls == CLASS_MESSAGE)
			map_put(&known, m->peer, b);
	}
	map_release(&known);
}

/* Deleted ones keep theirs, or those behind them would get others. */
static void number_files(struct book *b)
{
	size_t i;

	b->files = 0;
	for (i = 0; i < b->n; i++) {
		b->msg[i]->file_no = b->files + 1;
		b->files += b->msg[i]->n_files;
	}
}

void book_sort(struct book *b, uint64_t self)
{
	sort_self = self;
	if (b->n)
		qsort(b->msg, b->n, sizeof *b->msg, by_place);
	amend_all(b, self);
	admit(b);
	number_files(b);
}
