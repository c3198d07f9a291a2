#include "base/alloc.h"
#include "base/bytes.h"
#include "client/e2ee/archive.h"
#include "client/messenger/expiry.h"
#include "client/messenger/account_state.h"
#include "tools/quipu/message_history.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* Ids are random: a second one with the same first half does not happen by
 * itself, but a sender may make one, so there is a chain. */
struct msg_link {
	struct msg *m;
	struct msg_link *next;
};

void book_init(struct book *b, const struct vault *vault)
{
	memset(b, 0, sizeof *b);
	b->vault = vault;
	map_init(&b->by_mid);
	map_init(&b->told);
	map_init(&b->groups);
	map_init(&b->gone);
	keyrows_init(&b->rows);
}

static void msg_free(struct msg *m)
{
	free(m->body);
	free(m->files);
	free(m->readers);
	free(m);
}

void book_release(struct book *b)
{
	size_t i;

	MAP_FOREACH(slot, &b->by_mid) {
		struct msg_link *l = slot->val, *next;

		for (; l; l = next) {
			next = l->next;
			free(l);
		}
	}
	map_release(&b->by_mid);
	map_release(&b->told);
	MAP_FOREACH(slot, &b->groups)
		free(slot->val);
	map_release(&b->groups);
	for (i = 0; i < b->n; i++)
		msg_free(b->msg[i]);
	free(b->msg);
	map_release(&b->gone);
	keyrows_release(&b->rows);
	crdt_release(&b->shared);
	prim_wipe_buf(&b->old);
}

struct msg *book_own(const struct book *b, const uint8_t mid[16])
{
	struct msg_link *l = map_get(&b->by_mid, get_u64(mid));

	while (l && memcmp(l->m->mid, mid, 16) != 0)
		l = l->next;
	return l ? l->m : NULL;
}

/* ---- what a body says ----------------------------------------------------- */

static void read_plain(struct said *out, uint8_t cls, const void *body, size_t n)
{
	enum receipt_kind kind;
	const uint8_t *mids;
	unsigned count;

	if (cls == CLASS_MESSAGE) {
		out->kind = CONTENT_TEXT;
		out->text = span_of(body, n);
	} else if (cls == CLASS_RECEIPT && plain_receipt_parse(body, n, &kind, &mids, &count)) {
		out->kind = kind == RECEIPT_READ ? CONTENT_READ : CONTENT_DELIVERED;
		out->mids = span_of(mids, 16u * count);
	} else if (cls == CLASS_EVENT) {
		out->text = span_of(body, n);
	}
}

void said_read(struct said *out, uint8_t cls, bool plain, const void *body, size_t n)
{
	struct content *c;

	memset(out, 0, sizeof *out);
	out->plain = plain;
	if (plain) {
		read_plain(out, cls, body, n);
		return;
	}
	c = xmalloc(sizeof *c);
	if (content_decode(c, body, n, NULL) == 0) {
		out->kind = c->kind;
		out->text = c->kind == CONTENT_HISTORY ? c->data : c->text;
		out->data = c->data;
		out->mids = c->messages;
		out->conversation = c->conversation;
		out->ref_sender = c->ref.sender;
		memcpy(out->ref, c->ref.mid, sizeof out->ref);
		out->resent = c->resent;
		memcpy(out->resend, c->resend, sizeof out->resend);
		out->n_files = c->attachments_n;
		memcpy(out->files, c->attachments, sizeof out->files);
	}
	free(c);
}

/* ---- messages ------------------------------------------------------------- */

/* One piece of memory, with the texts that people are shown. */
static struct attachment *copy_files(const struct said *said)
{
	size_t texts = 0;
	struct attachment *a;
	uint8_t *p;
	unsigned i;

	if (!said->n_files)
		return NULL;
	for (i = 0; i < said->n_files; i++)
		texts += said->files[i].type.n + said->files[i].name.n + said->files[i].blurhash.n;
	a = xmalloc(said->n_files * sizeof *a + texts);
	memcpy(a, said->files, said->n_files * sizeof *a);
	p = (uint8_t *)(a + said->n_files);
	for (i = 0; i < said->n_files; i++) {
		struct span *text[] = { &a[i].type, &a[i].name, &a[i].blurhash }, **t;

		for (t = text; t < text + 3; t++) {
			if ((*t)->n)
				memcpy(p, (*t)->p, (*t)->n);
			(*t)->p = p;
			p += (*t)->n;
		}
		a[i].thumb = span_of(NULL, 0); /* some 4 KB each: who shows it has the record */
	}
	return a;
}

/* What it says, in the place of what it said. */
static void set_said(struct msg *m, const struct said *said)
{
	free(m->body);
	free(m->files);
	m->body = xmalloc(said->text.n + 1);
	if (said->text.n)
		memcpy(m->body, said->text.p, said->text.n);
	m->body[said->text.n] = 0;
	m->len = (uint32_t)said->text.n;
	m->kind = said->kind;
	m->n_files = said->n_files;
	m->files = copy_files(said);
	m->unreadable = false;
}

void msg_say(struct msg *m, const struct msg *as)
{
	struct said said = { .kind = as->kind,
			     .text = span_of(as->body, as->len),
			     .n_files = as->n_files };

	if (as->n_files)
		memcpy(said.files, as->files, as->n_files * sizeof *as->files);
	set_said(m, &said);
}

static struct msg *add(struct book *b, const struct said *said)
{
	struct msg *m = xcalloc(1, sizeof *m);

	set_said(m, said);
	m->file_no = b->files + 1;
	b->files += m->n_files;
	if (b->n == b->cap) {
		b->cap = b->cap ? 2 * b->cap : 256;
		b->msg = xrealloc(b->msg, b->cap * sizeof *b->msg);
	}
	b->msg[b->n++] = m;
	return m;
}

bool book_wrote(const struct book *b, uint64_t peer)
{
	size_t i;

	for (i = b->n; i--;)
		if (b->msg[i]->mine && b->msg[i]->peer == peer && b->msg[i]->cls == CLASS_MESSAGE)
			return true;
	return false;
}

bool book_told(const struct book *b, const uint8_t mid[16])
{
	return map_get(&b->told, get_u64(mid)) != NULL;
}

static void on_receipt_put(struct book *b, const struct said *said)
{
	size_t i;

	if (said->kind == CONTENT_READ)
		for (i = 0; i + 16 <= said->mids.n; i += 16)
			map_put(&b->told, get_u64(said->mids.p + i), b);
}

static struct msg *add_own(struct book *b, const uint8_t mid[16], const struct said *said)
{
	struct msg *m = add(b, said);
	struct msg_link *l = xcalloc(1, sizeof *l);

	m->mine = true;
	m->kind = said->kind;
	m->ref_sender = said->ref_sender;
	memcpy(m->ref, said->ref, 16);
	m->plain = said->plain;
	memcpy(m->mid, mid, 16);
	l->m = m;
	l->next = map_put(&b->by_mid, get_u64(m->mid), l);
	return m;
}

static void on_put(struct book *b, const struct client_entry *e)
{
	struct buf body = BUF_INIT;
	struct said said = { 0 };
	struct msg *m;

	/* A second put is a void: the message was refused, its text stays. */
	if (book_own(b, e->mid) || e->cls == 0 || store_passes(e))
		return;
	if (!e->sealed)
		said_read(&said, e->cls, true, e->body, e->body_len);
	else if (b->vault && crypt_unseal(b->vault, e->mid, e->body, e->body_len, &body) == 0)
		said_read(&said, e->cls, false, body.data, body.len);
	if (e->cls == CLASS_RECEIPT) {
		on_receipt_put(b, &said);
	} else {
		m = add_own(b, e->mid, &said);
		m->peer = e->to;
		m->seq = e->seq;
		m->time_ms = e->composed_ms;
		m->cls = e->cls;
	}
	prim_wipe_buf(&body);
}

void book_add_own(struct book *b, const uint8_t mid[16], uint64_t to, uint64_t seq,
		  const struct said *said)
{
	struct msg *m = add_own(b, mid, said);

	m->peer = to;
	m->seq = seq;
	m->cls = CLASS_MESSAGE;
	m->time_ms = clock_wall_ms(&clock_real);
}

static void on_settle(struct book *b, const struct client_settled *d)
{
	struct msg *m = book_own(b, d->mid);

	if (!m)
		return;
	m->state = d->outcome == CLIENT_ACKED ? MSG_ACKED : MSG_REFUSED;
	m->lamport = d->lamport;
	if (m->state == MSG_ACKED)
		m->time_ms = d->time_ms;
	if (d->problem)
		snprintf(m->problem, sizeof m->problem, "%s", d->problem);
}

static void add_reader(struct msg *m, uint64_t account, bool read)
{
	unsigned i;

	for (i = 0; i < m->n_readers && m->readers[i].account != account; i++)
		;
	if (i == m->n_readers) {
		m->readers = xrealloc(m->readers, ++m->n_readers * sizeof *m->readers);
		m->readers[i] = (struct reader){ .account = account };
	}
	m->readers[i].read |= read;
}

static void on_receipt(struct book *b, const struct client_record *r, const struct said *said)
{
	size_t i;

	for (i = 0; i + 16 <= said->mids.n; i += 16) {
		struct msg *m = book_own(b, said->mids.p + i);

		/* Only of whom it was sent to.  Who names a group's message was in it. */
		if (!m || (m->peer != r->from && !group_is(m->peer)))
			continue;
		if (group_is(m->peer))
			add_reader(m, r->from, said->kind == CONTENT_READ);
		m->delivered = true;
		m->read = m->read || said->kind == CONTENT_READ;
	}
}

/* What came again stands where it could not be read. */
static bool mend(struct book *b, const struct client_record *r, const struct said *said)
{
	size_t i;

	for (i = b->n; said->resent && i--;) {
		struct msg *m = b->msg[i];

		if (!m->unreadable || m->from != r->from || memcmp(m->mid, said->resend, 16) != 0)
			continue;
		set_said(m, said);
		m->again = r->n;
		return true;
	}
	return false;
}

void book_add_record(struct book *b, const struct client_record *r)
{
	struct said said;
	struct msg *m;

	said_read(&said, r->cls, r->form == CLIENT_PLAIN, r->body, r->body_len);
	if (r->cls == CLASS_RECEIPT) {
		on_receipt(b, r, &said);
		return;
	}
	if (said.kind == CONTENT_HISTORY) {
		buf_reserve(&b->old, said.text.n + 8);
		buf_lv(&b->old, said.text.p, said.text.n);
		return;
	}
	if (mend(b, r, &said))
		return;
	if (r->flags & RECORD_OWN_COPY && r->cls != CLASS_EVENT) {
		if (book_own(b, r->mid))
			return;
		m = add_own(b, r->mid, &said);
		m->peer = said.conversation;
	} else {
		m = add(b, &said);
		m->peer = r->group ? r->group : r->from;
		m->from = r->from;
		memcpy(m->mid, r->mid, 16);
	}
	m->kind = said.kind;
	m->ref_sender = said.ref_sender;
	memcpy(m->ref, said.ref, 16);
	m->plain = said.plain;
	m->unreadable = r->form == CLIENT_UNREADABLE;
	m->request = r->flags & RECORD_REQUEST && !r->group;
	m->invited = r->flags & RECORD_REQUEST && r->group;
	m->device = r->device;
	m->n = r->n;
	m->seq = r->seq;
	m->lamport = r->lamport;
	m->time_ms = r->time_ms;
	m->cls = r->cls;
	m->state = MSG_ACKED;
}

/* From the file, where the body is sealed. */
static void on_record(struct book *b, const struct client_record *r)
{
	struct client_record opened = *r;
	struct buf body = BUF_INIT;

	if (r->form == CLIENT_SEALED) {
		if (!b->vault || crypt_unseal(b->vault, r->mid, r->body, r->body_len, &body))
			opened.form = CLIENT_UNREADABLE;
		opened.body = body.data;
		opened.body_len = (uint32_t)body.len;
	}
	book_add_record(b, &opened);
	prim_wipe_buf(&body);
}

/* ---- changes of groups ----------------------------------------------------- */

static void on_row(struct book *b, const struct client_row *r)
{
	struct groupstate *s = xmalloc(sizeof *s);
	uint8_t *hash;

	if (b->vault && crypt_read_group(b->vault, r, s) == 0) {
		hash = xmalloc(SHA256_LEN);
		memcpy(hash, s->hash, SHA256_LEN);
		free(map_put(&b->groups, r->id, hash));
	}
	free(s);
}

/* The server says what was changed, and may lie.  But the last change was judged, and each
 * names the hash of the one before: those that are so linked to it are true. */
static void judge_changes(struct book *b)
{
	struct groupchange *c = xmalloc(sizeof *c);
	uint8_t hash[SHA256_LEN];
	struct map events;
	struct msg *m;
	size_t i;

	map_init(&events);
	for (i = 0; i < b->n; i++)
		if (b->msg[i]->cls == CLASS_EVENT && group_is(b->msg[i]->peer) &&
		    groupchange_decode(c, b->msg[i]->body, b->msg[i]->len, NULL) == 0)
			map_put(&events, get_u64(c->hash), b->msg[i]);
	MAP_FOREACH(slot, &b->groups) {
		memcpy(hash, slot->val, sizeof hash);
		while ((m = map_get(&events, get_u64(hash))) &&
		       groupchange_decode(c, m->body, m->len, NULL) == 0 &&
		       memcmp(c->hash, hash, sizeof hash) == 0) {
			m->news = c->action != GROUPCHANGE_DEVICE;
			memcpy(hash, c->previous, sizeof hash);
		}
	}
	map_release(&events);
	free(c);
}

void book_add(struct book *b, const struct store_op *op)
{
	switch (op->kind) {
	case STORE_PUT:
		on_put(b, &op->put);
		break;
	case STORE_SETTLE:
		on_settle(b, &op->settle);
		break;
	case STORE_RECORD:
		on_record(b, &op->record);
		break;
	case STORE_ROW:
		on_row(b, &op->row);
		if (shared_row(op->row.table) || fading_row(op->row.table))
			keyrows_put(&b->rows, &op->row);
		break;
	case STORE_FORGET:
		map_put(&b->gone, op->forget.n ? 2 * op->forget.n : 2 * op->forget.seq + 1, b);
		break;
	default:
		break;
	}
}

static bool on_op(void *arg, const struct store_op *op)
{
	const struct book *b = arg;
	const uint8_t *mid = op->kind == STORE_PUT    ? op->put.mid :
			     op->kind == STORE_RECORD ? op->record.mid :
							NULL;

	if (!b->only || !mid || memcmp(mid, b->only, 16) == 0)
		book_add(arg, op);
	return true;
}

/* ---- what vanishes ---------------------------------------------------------- */

bool book_fades(const struct book *b, uint64_t n, uint64_t seq, uint64_t *end_ms)
{
	*end_ms = 1;
	return map_get(&b->gone, n ? 2 * n : 2 * seq + 1) ||
	       (b->vault && fading_find(&b->rows, b->vault, n, seq, end_ms));
}

static void unlink_own(struct book *b, const struct msg *m)
{
	struct msg_link *l = map_del(&b->by_mid, get_u64(m->mid)), *left = NULL, *next;

	for (; l; l = next) {
		next = l->next;
		if (l->m == m) {
			free(l);
			continue;
		}
		l->next = left;
		left = l;
	}
	if (left)
		map_put(&b->by_mid, get_u64(m->mid), left);
}

/* The file may have it still: it goes when a program next has the file for itself. */
static void vanish(struct book *b)
{
	uint64_t now = clock_wall_ms(&clock_real);
	size_t i, kept = 0;

	for (i = 0; i < b->n; i++) {
		struct msg *m = b->msg[i];

		if (!book_fades(b, m->again ? m->again : m->n, m->seq, &m->end_ms))
			m->end_ms = 0;
		if (!m->end_ms || m->end_ms > now) {
			b->msg[kept++] = m;
			continue;
		}
		b->over = true;
		if (m->mine)
			unlink_own(b, m);
		msg_free(m);
	}
	b->n = kept;
}

/* ---- from before this device was linked ------------------------------------ */

static void fill_old(struct msg *m, const struct said *said, const struct archived *a)
{
	m->kind = said->kind;
	m->ref_sender = said->ref_sender;
	memcpy(m->ref, said->ref, 16);
	m->plain = said->plain;
	m->peer = a->conversation;
	m->device = a->device;
	m->seq = a->seq;
	m->lamport = a->lamport;
	m->time_ms = a->time_ms;
	m->cls = a->cls;
	m->delivered = a->flags & (ARCHIVE_DELIVERED | ARCHIVE_READ);
	m->read = a->flags & ARCHIVE_READ;
	m->state = MSG_ACKED;
}

/* What came by itself is here already, unless it could not be read. */
static void add_old(struct book *b, struct map *known, const struct archived *a, uint64_t self)
{
	struct msg *m = map_get(known, get_u64(a->mid));
	bool here = m && memcmp(m->mid, a->mid, 16) == 0;
	struct said said;

	if (here && !m->unreadable)
		return;
	said_read(&said, a->cls, a->flags & ARCHIVE_PLAIN, a->content.p, a->content.n);
	if (here) {
		set_said(m, &said);
		return;
	}
	if (a->author == self) {
		m = add_own(b, a->mid, &said);
	} else {
		m = add(b, &said);
		m->from = a->author;
		memcpy(m->mid, a->mid, 16);
	}
	fill_old(m, &said, a);
	map_put(known, get_u64(a->mid), m);
}

static void add_all_old(struct book *b, uint64_t self)
{
	struct cursor all = cursor_of(b->old.data, b->old.len), c;
	struct archive_head h;
	struct archived a;
	struct map known;
	size_t i, n;

	if (!b->old.len)
		return;
	map_init(&known);
	for (i = 0; i < b->n; i++)
		map_put(&known, get_u64(b->msg[i]->mid), b->msg[i]);
	while (cursor_left(&all)) {
		const uint8_t *piece = cursor_lv(&all, CONTENT_MAX, &n);

		if (!piece)
			break;
		if (archive_open(&c, &h, piece, n) == 0)
			while (archive_next(&c, &a))
				add_old(b, &known, &a, self);
	}
	map_release(&known);
	prim_wipe_buf(&b->old);
}

int book_load(struct book *b, const struct profile *p, struct err *e)
{
	char *path = app_log_path(p);
	int rv = 0;

	if (access(path, F_OK) == 0 || errno != ENOENT)
		rv = store_file_scan(path, on_op, b, e);
	free(path);
	vanish(b);
	judge_changes(b);
	add_all_old(b, p->account);
	if (!rv && b->vault)
		rv = shared_read(&b->shared, &b->rows, b->vault, e);
	return rv;
}

const struct attachment *book_file(const struct book *b, unsigned number, const struct msg **of)
{
	size_t i;

	for (i = b->n; i--;) {
		const struct msg *m = b->msg[i];

		if (number < m->file_no || number >= m->file_no + m->n_files || m->deleted)
			continue;
		*of = m;
		return &m->files[number - m->file_no];
	}
	return NULL;
}

unsigned msg_read_by(const struct msg *m)
{
	unsigned i, n = 0;

	for (i = 0; i < m->n_readers; i++)
		n += m->readers[i].read;
	return n;
}

const char *msg_ticks(const struct msg *m)
{
	static char group[64];

	if (!m->mine)
		return "";
	if (m->state == MSG_OPEN)
		return "\xe2\x80\xa6";
	if (m->state == MSG_REFUSED)
		return "\xe2\x9c\x97";
	if (m->n_readers) {
		int n = snprintf(group, sizeof group, "\xe2\x9c\x93\xe2\x9c\x93 %u got it",
				 m->n_readers);

		if (m->read)
			snprintf(group + n, sizeof group - (size_t)n, ", %u read it",
				 msg_read_by(m));
		return group;
	}
	return m->read	    ? "\xe2\x9c\x93\xe2\x9c\x93 read" :
	       m->delivered ? "\xe2\x9c\x93\xe2\x9c\x93" :
			      "\xe2\x9c\x93";
}
