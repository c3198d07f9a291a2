/* Builds the in-memory message history by replaying the device store. timeline.c sorts the
 * result. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/proto/message_class.h"
#include "client/content/archive.h"
#include "client/messenger/expiry.h"
#include "client/messenger/account_state.h"
#include "tools/quipu/message_history.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* Chains messages whose IDs share their first 8 bytes. Random IDs practically never do, but a
 * sender can choose its IDs. */
struct msg_link {
	struct msg *m;
	struct msg_link *next;
};

void history_init(struct history *history, const struct vault *vault)
{
	memset(history, 0, sizeof *history);
	history->vault = vault;
	map_init(&history->by_mid);
	map_init(&history->read_receipts);
	map_init(&history->groups);
	map_init(&history->purged);
	key_rows_init(&history->rows);
}

static void msg_free(struct msg *m)
{
	free(m->body);
	free(m->files);
	free(m->readers);
	free(m);
}

void history_release(struct history *history)
{
	size_t i;

	MAP_FOREACH(slot, &history->by_mid) {
		struct msg_link *l = slot->val, *next;

		for (; l; l = next) {
			next = l->next;
			free(l);
		}
	}
	map_release(&history->by_mid);
	map_release(&history->read_receipts);
	MAP_FOREACH(slot, &history->groups)
		free(slot->val);
	map_release(&history->groups);
	for (i = 0; i < history->n; i++)
		msg_free(history->msg[i]);
	free(history->msg);
	map_release(&history->purged);
	key_rows_release(&history->rows);
	crdt_release(&history->account_state);
	prim_wipe_buf(&history->transferred);
}

struct msg *history_find_outgoing(const struct history *history, const uint8_t mid[16])
{
	struct msg_link *l = map_get(&history->by_mid, get_u64(mid));

	while (l && memcmp(l->m->mid, mid, 16) != 0)
		l = l->next;
	return l ? l->m : NULL;
}

/* ---- Decoding bodies --------------------------------------------------------------------- */

static void decode_unencrypted(struct msg_content *out, uint8_t cls, const void *body, size_t n)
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

void msg_content_decode(struct msg_content *out, uint8_t cls, bool plain, const void *body,
			size_t n)
{
	struct content *c;

	memset(out, 0, sizeof *out);
	out->plain = plain;
	if (plain) {
		decode_unencrypted(out, cls, body, n);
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

/* ---- Adding messages --------------------------------------------------------------------- */

/* Copies the attachment descriptors and their strings into a single allocation. */
static struct attachment *copy_files(const struct msg_content *content)
{
	size_t texts = 0;
	struct attachment *a;
	uint8_t *p;
	unsigned i;

	if (!content->n_files)
		return NULL;
	for (i = 0; i < content->n_files; i++)
		texts += content->files[i].type.n + content->files[i].name.n +
			 content->files[i].blurhash.n;
	a = xmalloc(content->n_files * sizeof *a + texts);
	memcpy(a, content->files, content->n_files * sizeof *a);
	p = (uint8_t *)(a + content->n_files);
	for (i = 0; i < content->n_files; i++) {
		struct span *text[] = { &a[i].type, &a[i].name, &a[i].blurhash }, **t;

		for (t = text; t < text + 3; t++) {
			if ((*t)->n)
				memcpy(p, (*t)->p, (*t)->n);
			(*t)->p = p;
			p += (*t)->n;
		}
		a[i].thumb = span_of(NULL, 0); /* dropped to save about 4 KB each */
	}
	return a;
}

/* Replaces the message's text and attachments with copies from `content`. */
static void set_content(struct msg *m, const struct msg_content *content)
{
	free(m->body);
	free(m->files);
	m->body = xmalloc(content->text.n + 1);
	if (content->text.n)
		memcpy(m->body, content->text.p, content->text.n);
	m->body[content->text.n] = 0;
	m->len = (uint32_t)content->text.n;
	m->kind = content->kind;
	m->n_files = content->n_files;
	m->files = copy_files(content);
	m->unreadable = false;
}

void msg_copy_content(struct msg *m, const struct msg *source)
{
	struct msg_content content = { .kind = source->kind,
				       .text = span_of(source->body, source->len),
				       .n_files = source->n_files };

	if (source->n_files)
		memcpy(content.files, source->files, source->n_files * sizeof *source->files);
	set_content(m, &content);
}

static struct msg *add_message(struct history *history, const struct msg_content *content)
{
	struct msg *m = xcalloc(1, sizeof *m);

	set_content(m, content);
	m->file_no = history->n_files + 1;
	history->n_files += m->n_files;
	if (history->n == history->cap) {
		history->cap = history->cap ? 2 * history->cap : 256;
		history->msg = xrealloc(history->msg, history->cap * sizeof *history->msg);
	}
	history->msg[history->n++] = m;
	return m;
}

bool history_has_sent_to(const struct history *history, uint64_t peer)
{
	size_t i;

	for (i = history->n; i--;)
		if (history->msg[i]->outgoing && history->msg[i]->peer == peer &&
		    history->msg[i]->cls == CLASS_MESSAGE)
			return true;
	return false;
}

bool history_read_receipt_sent(const struct history *history, const uint8_t mid[16])
{
	return map_get(&history->read_receipts, get_u64(mid)) != NULL;
}

static void on_receipt_put(struct history *history, const struct msg_content *content)
{
	size_t i;

	if (content->kind == CONTENT_READ)
		for (i = 0; i + 16 <= content->mids.n; i += 16)
			map_put(&history->read_receipts, get_u64(content->mids.p + i), history);
}

static struct msg *add_outgoing(struct history *history, const uint8_t mid[16],
				const struct msg_content *content)
{
	struct msg *m = add_message(history, content);
	struct msg_link *l = xcalloc(1, sizeof *l);

	m->outgoing = true;
	m->kind = content->kind;
	m->ref_sender = content->ref_sender;
	memcpy(m->ref, content->ref, 16);
	m->plain = content->plain;
	memcpy(m->mid, mid, 16);
	l->m = m;
	l->next = map_put(&history->by_mid, get_u64(m->mid), l);
	return m;
}

/* Adds a message that was appended to the outbox. */
static void on_put(struct history *history, const struct client_entry *e)
{
	struct buf body = BUF_INIT;
	struct msg_content content = { 0 };
	struct msg *m;

	/* The engine replaces a rejected message with an empty one (CLASS_VOID) that has the
	 * same ID. Keep the original text. */
	if (history_find_outgoing(history, e->mid) || e->cls == CLASS_VOID ||
	    store_entry_is_transient(e))
		return;
	if (!e->encrypted)
		msg_content_decode(&content, e->cls, true, e->body, e->body_len);
	else if (history->vault &&
		 messenger_decrypt_stored(history->vault, e->mid, e->body, e->body_len, &body) == 0)
		msg_content_decode(&content, e->cls, false, body.data, body.len);
	if (e->cls == CLASS_RECEIPT) {
		on_receipt_put(history, &content);
	} else {
		m = add_outgoing(history, e->mid, &content);
		m->peer = e->to;
		m->seq = e->seq;
		m->time_ms = e->composed_ms;
		m->cls = e->cls;
	}
	prim_wipe_buf(&body);
}

void history_add_outgoing(struct history *history, const uint8_t mid[16], uint64_t to, uint64_t seq,
			  const struct msg_content *content)
{
	struct msg *m = add_outgoing(history, mid, content);

	m->peer = to;
	m->seq = seq;
	m->cls = CLASS_MESSAGE;
	m->time_ms = clock_wall_ms(&clock_real);
}

/* Records the server's acknowledgment or rejection of an outgoing message. */
static void on_settle(struct history *history, const struct client_settled *d)
{
	struct msg *m = history_find_outgoing(history, d->mid);

	if (!m)
		return;
	m->state = d->outcome == CLIENT_ACKED ? MSG_ACKED : MSG_REJECTED;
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

static void on_receipt(struct history *history, const struct client_record *r,
		       const struct msg_content *content)
{
	size_t i;

	for (i = 0; i + 16 <= content->mids.n; i += 16) {
		struct msg *m = history_find_outgoing(history, content->mids.p + i);

		/* Accept receipts only from the recipient. In a group, only members know the
		 * message ID. */
		if (!m || (m->peer != r->from && !is_group_id(m->peer)))
			continue;
		if (is_group_id(m->peer))
			add_reader(m, r->from, content->kind == CONTENT_READ);
		m->delivered = true;
		m->read = m->read || content->kind == CONTENT_READ;
	}
}

/* If `r` resends a message that failed to decrypt, fills in the original and returns true. */
static bool apply_resend(struct history *history, const struct client_record *r,
			 const struct msg_content *content)
{
	size_t i;

	for (i = history->n; content->resent && i--;) {
		struct msg *m = history->msg[i];

		if (!m->unreadable || m->from != r->from ||
		    memcmp(m->mid, content->resend, 16) != 0)
			continue;
		set_content(m, content);
		m->resend_n = r->n;
		return true;
	}
	return false;
}

void history_add_record(struct history *history, const struct client_record *r)
{
	struct msg_content content;
	struct msg *m;

	msg_content_decode(&content, r->cls, r->form == CLIENT_PLAIN, r->body, r->body_len);
	if (r->cls == CLASS_RECEIPT) {
		on_receipt(history, r, &content);
		return;
	}
	if (content.kind == CONTENT_HISTORY) {
		buf_reserve(&history->transferred, content.text.n + 8);
		buf_lv(&history->transferred, content.text.p, content.text.n);
		return;
	}
	if (apply_resend(history, r, &content))
		return;
	if (r->flags & RECORD_OWN_COPY && r->cls != CLASS_EVENT) {
		if (history_find_outgoing(history, r->mid))
			return;
		m = add_outgoing(history, r->mid, &content);
		m->peer = content.conversation;
	} else {
		m = add_message(history, &content);
		m->peer = r->group ? r->group : r->from;
		m->from = r->from;
		memcpy(m->mid, r->mid, 16);
	}
	m->kind = content.kind;
	m->ref_sender = content.ref_sender;
	memcpy(m->ref, content.ref, 16);
	m->plain = content.plain;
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

/* Adds a record from the store, where its body is encrypted with the local key. */
static void on_record(struct history *history, const struct client_record *r)
{
	struct client_record decrypted = *r;
	struct buf body = BUF_INIT;

	if (r->form == CLIENT_ENCRYPTED) {
		if (!history->vault ||
		    messenger_decrypt_stored(history->vault, r->mid, r->body, r->body_len, &body))
			decrypted.form = CLIENT_UNREADABLE;
		decrypted.body = body.data;
		decrypted.body_len = (uint32_t)body.len;
	}
	history_add_record(history, &decrypted);
	prim_wipe_buf(&body);
}

/* ---- Group changes ----------------------------------------------------------------------- */

/* If the row holds a group's verified state, saves the hash of the group's latest change. */
static void on_row(struct history *history, const struct client_row *r)
{
	struct groupstate *s = xmalloc(sizeof *s);
	uint8_t *hash;

	if (history->vault && messenger_read_group(history->vault, r, s) == 0) {
		hash = xmalloc(SHA256_LEN);
		memcpy(hash, s->hash, SHA256_LEN);
		free(map_put(&history->groups, r->id, hash));
	}
	free(s);
}

/* Marks the authentic group changes for display. The server could forge these records. However,
 * each group's latest change has been verified, and each change contains the hash of its
 * predecessor, so every change on that chain is authentic. */
static void verify_group_changes(struct history *history)
{
	struct groupchange *c = xmalloc(sizeof *c);
	uint8_t hash[SHA256_LEN];
	struct map events;
	struct msg *m;
	size_t i;

	map_init(&events);
	for (i = 0; i < history->n; i++)
		if (history->msg[i]->cls == CLASS_EVENT && is_group_id(history->msg[i]->peer) &&
		    groupchange_decode(c, history->msg[i]->body, history->msg[i]->len, NULL) == 0)
			map_put(&events, get_u64(c->hash), history->msg[i]);
	MAP_FOREACH(slot, &history->groups) {
		memcpy(hash, slot->val, sizeof hash);
		while ((m = map_get(&events, get_u64(hash))) &&
		       groupchange_decode(c, m->body, m->len, NULL) == 0 &&
		       memcmp(c->hash, hash, sizeof hash) == 0) {
			m->is_group_change = c->action != GROUPCHANGE_DEVICE;
			memcpy(hash, c->previous, sizeof hash);
		}
	}
	map_release(&events);
	free(c);
}

void history_add(struct history *history, const struct store_op *op)
{
	switch (op->kind) {
	case STORE_PUT:
		on_put(history, &op->put);
		break;
	case STORE_SETTLE:
		on_settle(history, &op->settle);
		break;
	case STORE_RECORD:
		on_record(history, &op->record);
		break;
	case STORE_ROW:
		on_row(history, &op->row);
		if (account_state_uses_table(op->row.table) || expiry_uses_table(op->row.table))
			key_rows_put(&history->rows, &op->row);
		break;
	case STORE_ERASE:
		map_put(&history->purged, op->erase.n ? 2 * op->erase.n : 2 * op->erase.seq + 1,
			history);
		break;
	default:
		break;
	}
}

static bool on_op(void *arg, const struct store_op *op)
{
	const struct history *history = arg;
	const uint8_t *mid = op->kind == STORE_PUT    ? op->put.mid :
			     op->kind == STORE_RECORD ? op->record.mid :
							NULL;

	if (!history->only_mid || !mid || memcmp(mid, history->only_mid, 16) == 0)
		history_add(arg, op);
	return true;
}

/* ---- Disappearing messages --------------------------------------------------------------- */

bool history_find_expiry(const struct history *history, uint64_t n, uint64_t seq, uint64_t *end_ms)
{
	*end_ms = 1;
	return map_get(&history->purged, n ? 2 * n : 2 * seq + 1) ||
	       (history->vault && expiry_find(&history->rows, history->vault, n, seq, end_ms));
}

static void unindex_outgoing(struct history *history, const struct msg *m)
{
	struct msg_link *l = map_del(&history->by_mid, get_u64(m->mid)), *left = NULL, *next;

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
		map_put(&history->by_mid, get_u64(m->mid), left);
}

/* Drops expired messages from memory. They stay in the store until a process that holds its
 * lock purges them. */
static void drop_expired(struct history *history)
{
	uint64_t now = clock_wall_ms(&clock_real);
	size_t i, kept = 0;

	for (i = 0; i < history->n; i++) {
		struct msg *m = history->msg[i];

		if (!history_find_expiry(history, m->resend_n ? m->resend_n : m->n, m->seq,
					 &m->expires_ms))
			m->expires_ms = 0;
		if (!m->expires_ms || m->expires_ms > now) {
			history->msg[kept++] = m;
			continue;
		}
		history->has_expired = true;
		if (m->outgoing)
			unindex_outgoing(history, m);
		msg_free(m);
	}
	history->n = kept;
}

/* ---- History transferred from another device --------------------------------------------- */

static void fill_transferred(struct msg *m, const struct msg_content *content,
			     const struct archive_message *a)
{
	m->kind = content->kind;
	m->ref_sender = content->ref_sender;
	memcpy(m->ref, content->ref, 16);
	m->plain = content->plain;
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

/* Adds a transferred message, unless this device already has a readable copy. */
static void add_transferred(struct history *history, struct map *by_mid,
			    const struct archive_message *a, uint64_t self)
{
	struct msg *m = map_get(by_mid, get_u64(a->mid));
	bool present = m && memcmp(m->mid, a->mid, 16) == 0;
	struct msg_content content;

	if (present && !m->unreadable)
		return;
	msg_content_decode(&content, a->cls, a->flags & ARCHIVE_PLAIN, a->content.p, a->content.n);
	if (present) {
		set_content(m, &content);
		return;
	}
	if (a->author == self) {
		m = add_outgoing(history, a->mid, &content);
	} else {
		m = add_message(history, &content);
		m->from = a->author;
		memcpy(m->mid, a->mid, 16);
	}
	fill_transferred(m, &content, a);
	map_put(by_mid, get_u64(a->mid), m);
}

static void add_transferred_chunks(struct history *history, uint64_t self)
{
	struct cursor all = cursor_of(history->transferred.data, history->transferred.len), c;
	struct archive_header h;
	struct archive_message a;
	struct map by_mid;
	size_t i, n;

	if (!history->transferred.len)
		return;
	map_init(&by_mid);
	for (i = 0; i < history->n; i++)
		map_put(&by_mid, get_u64(history->msg[i]->mid), history->msg[i]);
	while (cursor_left(&all)) {
		const uint8_t *chunk = cursor_lv(&all, CONTENT_MAX, &n);

		if (!chunk)
			break;
		if (archive_open(&c, &h, chunk, n) == 0)
			while (archive_next(&c, &a))
				add_transferred(history, &by_mid, &a, self);
	}
	map_release(&by_mid);
	prim_wipe_buf(&history->transferred);
}

int history_load(struct history *history, const struct profile *p, struct err *e)
{
	char *path = app_store_path(p);
	int rv = 0;

	if (access(path, F_OK) == 0 || errno != ENOENT)
		rv = store_file_scan(path, on_op, history, e);
	free(path);
	drop_expired(history);
	verify_group_changes(history);
	add_transferred_chunks(history, p->account);
	if (!rv && history->vault)
		rv = account_state_read(&history->account_state, &history->rows, history->vault, e);
	return rv;
}

const struct attachment *history_find_file(const struct history *history, unsigned number,
					   const struct msg **message)
{
	size_t i;

	for (i = history->n; i--;) {
		const struct msg *m = history->msg[i];

		if (number < m->file_no || number >= m->file_no + m->n_files || m->deleted)
			continue;
		*message = m;
		return &m->files[number - m->file_no];
	}
	return NULL;
}

unsigned msg_read_count(const struct msg *m)
{
	unsigned i, n = 0;

	for (i = 0; i < m->n_readers; i++)
		n += m->readers[i].read;
	return n;
}

const char *msg_delivery_status(const struct msg *m)
{
	static char group[64];

	if (!m->outgoing)
		return "";
	if (m->state == MSG_PENDING)
		return "\xe2\x80\xa6";
	if (m->state == MSG_REJECTED)
		return "\xe2\x9c\x97";
	if (m->n_readers) {
		int n = snprintf(group, sizeof group, "\xe2\x9c\x93\xe2\x9c\x93 delivered to %u",
				 m->n_readers);

		if (m->read)
			snprintf(group + n, sizeof group - (size_t)n, ", read by %u",
				 msg_read_count(m));
		return group;
	}
	return m->read	    ? "\xe2\x9c\x93\xe2\x9c\x93 read" :
	       m->delivered ? "\xe2\x9c\x93\xe2\x9c\x93" :
			      "\xe2\x9c\x93";
}
