/* See expiry.h for the story. */
#include "client/messenger/groups.h"
#include "client/messenger/expiry.h"
#include "base/alloc.h"

#include <stdlib.h>
#include <string.h>

/* The row: conversation u64, author u64, lamport u64, end ms u64, timer u32, open u8,
 * mid 16. */
#define ROW_LEN (4 * 8 + 4 + 1 + 16)

/* Flag of a record: by a stranger, whom the account has not accepted. */
#define FLAG_REQUEST 2u

/* What a step of the store has room for: somebody may have sent 100,000 such messages. */
#define STEP_MAX 10000

/* What is in the outbox stays, however long that takes. */
static bool is_over(const struct fading *f, uint64_t now_ms)
{
	return f->end_ms && f->end_ms <= now_ms && !f->open;
}

static void next_end(struct crypt *x, const struct fading *f)
{
	if (is_over(f, x->fading.next_ms))
		x->fading.next_ms = f->end_ms;
}

static void keep(struct crypt *x, const struct fading *f)
{
	struct buf b = BUF_INIT;

	buf_u64(&b, f->conversation);
	buf_u64(&b, f->author);
	buf_u64(&b, f->lamport);
	buf_u64(&b, f->end_ms);
	buf_u32(&b, f->timer_s);
	buf_u8(&b, f->open);
	buf_put(&b, f->mid, sizeof f->mid);
	crypt_row_put(x, CRYPT_FADING, f->id, f->sent, b.data, b.len);
	buf_release(&b);
	next_end(x, f);
}

static bool get(const struct keyrows *rows, const struct vault *v, struct fading *f)
{
	struct buf b = BUF_INIT;
	bool good = crypt_row_open(rows, v, CRYPT_FADING, f->id, f->sent, &b) == 0 &&
		    b.len == ROW_LEN;
	struct cursor c = cursor_of(b.data, b.len);

	if (good) {
		f->conversation = cursor_u64(&c);
		f->author = cursor_u64(&c);
		f->lamport = cursor_u64(&c);
		f->end_ms = cursor_u64(&c);
		f->timer_s = cursor_u32(&c);
		f->open = cursor_u8(&c);
		memcpy(f->mid, cursor_bytes(&c, sizeof f->mid), sizeof f->mid);
	}
	buf_release(&b);
	return good;
}

bool fading_row(uint8_t table)
{
	return table == CRYPT_FADING;
}

bool fading_find(const struct keyrows *rows, const struct vault *v, uint64_t n, uint64_t seq,
		 uint64_t *end_ms)
{
	struct fading f = { .id = n ? n : seq, .sent = !n };

	if (!keyrows_get(rows, CRYPT_FADING, f.id, f.sent) || !get(rows, v, &f))
		return false;
	*end_ms = f.end_ms;
	return true;
}

static struct fading *add(struct crypt *x)
{
	struct fadings *all = &x->fading;

	if (all->n == all->cap) {
		all->cap = all->cap ? 2 * all->cap : 16;
		all->of = xrealloc(all->of, all->cap * sizeof *all->of);
	}
	return memset(&all->of[all->n++], 0, sizeof *all->of);
}

static void on_row(void *arg, const struct client_row *r)
{
	struct crypt *x = arg;
	struct fading *f;

	if (r->table != CRYPT_FADING)
		return;
	f = add(x);
	f->id = r->id;
	f->sent = r->sub;
	if (!get(&x->rows, x->cfg.vault, f))
		x->fading.n--;
}

void crypt_fading_load(struct crypt *x)
{
	keyrows_each(&x->rows, on_row, x);
	/* Whatever was read shortly before a crash. */
	crypt_fading_read(x, crypt_now_ms(x));
	x->fading.next_ms = 0;
	crypt_fade(x);
}

void crypt_fading_free(struct crypt *x)
{
	free(x->fading.of);
}

/* ---- the end --------------------------------------------------------------------------- */

void crypt_fade(struct crypt *x)
{
	struct client_store *store = x->cfg.store;
	uint64_t now = crypt_now_ms(x);
	size_t i, kept = 0, gone = 0;

	if (x->fading.next_ms > now)
		return;
	x->fading.next_ms = UINT64_MAX;
	store->ops->begin(store);
	for (i = 0; i < x->fading.n; i++) {
		const struct fading *f = &x->fading.of[i];

		if (is_over(f, now)) {
			store->ops->forget(store, f->sent ? 0 : f->id, f->sent ? f->id : 0, NULL);
			crypt_row_put(x, CRYPT_FADING, f->id, f->sent, NULL, 0);
			if (++gone % STEP_MAX == 0) {
				store->ops->commit(store, NULL);
				store->ops->begin(store);
			}
			continue;
		}
		next_end(x, f);
		x->fading.of[kept++] = *f;
	}
	x->fading.n = kept;
	store->ops->commit(store, NULL);
}

/* ---- the begin ------------------------------------------------------------------------- */

static uint64_t read_up_to(struct crypt *x, uint64_t conversation)
{
	uint8_t key[8];
	const struct crdt_entry *en = crdt_find(crypt_shared(x), CRDT_READ,
						crdt_conversation(key, conversation));

	return en ? en->number : 0;
}

void crypt_fading_read(struct crypt *x, uint64_t at_ms)
{
	size_t i, begun = 0;

	for (i = 0; i < x->fading.n; i++) {
		struct fading *f = &x->fading.of[i];

		if (f->end_ms || f->author == x->cfg.account ||
		    f->lamport > read_up_to(x, f->conversation))
			continue;
		f->end_ms = at_ms + f->timer_s * 1000ull;
		/* It may be a part of a step.  Of those without a row the time begins anew when the
		 * device is next opened. */
		if (begun++ < STEP_MAX)
			keep(x, f);
		else
			next_end(x, f);
	}
}

/* What a message is about, if that vanishes. */
static const struct fading *about(const struct crypt *x, const struct content *c)
{
	size_t i;

	for (i = 0; c->ref.sender && i < x->fading.n; i++)
		if (x->fading.of[i].author == c->ref.sender &&
		    memcmp(x->fading.of[i].mid, c->ref.mid, sizeof c->ref.mid) == 0)
			return &x->fading.of[i];
	return NULL;
}

/* What it has from its content, or shares with what it is about; false: it stays. */
static bool begin(struct crypt *x, const struct content *c, struct fading *f)
{
	const struct fading *of = content_class(c->kind) == 1 ? NULL : about(x, c);

	memset(f, 0, sizeof *f);
	if (of)
		*f = *of;
	else
		f->timer_s = content_class(c->kind) == 1 ? c->timer_s : 0;
	memcpy(f->mid, c->mid, sizeof f->mid);
	return f->timer_s;
}

void crypt_fading_sent(struct crypt *x, uint64_t to, uint64_t seq, const struct content *c)
{
	struct fading f;

	if (!begin(x, c, &f))
		return;
	if (content_class(c->kind) == 1) {
		f.conversation = to;
		f.author = x->cfg.account;
	}
	f.id = seq;
	f.sent = f.open = true;
	*add(x) = f;
	keep(x, &f);
}

void crypt_fading_settled(struct crypt *x, const struct client_settled *d)
{
	uint64_t at = d->outcome == CLIENT_ACKED ? crypt_said_ms(x, d->time_ms, d->composed_ms) :
						   crypt_now_ms(x);
	size_t i;

	for (i = 0; i < x->fading.n; i++) {
		struct fading *f = &x->fading.of[i];

		if (!f->sent || f->id != d->seq)
			continue;
		if (!f->end_ms && f->author == x->cfg.account)
			f->end_ms = at + f->timer_s * 1000ull;
		f->open = false;
		keep(x, f);
	}
}

static void came(struct crypt *x, const struct client_record *r, const struct content *c)
{
	uint64_t at = crypt_said_ms(x, r->time_ms, c->sent_ms);
	bool own = r->from == x->cfg.account;
	struct fading f;

	if (!begin(x, c, &f))
		return;
	if (content_class(c->kind) == 1) {
		f.conversation = r->group ? r->group : own ? c->conversation : r->from;
		f.author = r->from;
		f.lamport = r->lamport;
		/* How long is the sender's word alone. */
		if (own || r->ttl)
			f.end_ms = at + f.timer_s * 1000ull;
		else if (f.lamport <= read_up_to(x, f.conversation))
			f.end_ms = crypt_now_ms(x) + f.timer_s * 1000ull;
	}
	f.id = r->n;
	f.sent = f.open = false;
	*add(x) = f;
	keep(x, &f);
}

static void timer_heard(struct crypt *x, const struct client_record *r, const struct content *c);

void crypt_fading_opened(struct crypt *x, const struct client_record *r, const struct buf *content)
{
	struct content *c;

	if (r->cls != 1 && r->cls != 3)
		return;
	c = xmalloc(sizeof *c);
	if (content_decode(c, content->data, content->len, NULL) == 0) {
		if (c->kind == CONTENT_TIMER && !r->group)
			timer_heard(x, r, c);
		else
			came(x, r, c);
	}
	free(c);
}

/* ---- how long -------------------------------------------------------------------------- */

uint32_t crypt_timer(struct crypt *x, uint64_t conversation)
{
	const struct groupstate *group;
	const struct crdt_entry *en;
	uint8_t key[8];

	if (group_is(conversation)) {
		group = crypt_group(x, conversation);
		return group ? group->timer : 0;
	}
	en = crdt_find(crypt_shared(x), CRDT_TIMER, crdt_conversation(key, conversation));
	return en && en->value.n == 4 ? get_be32(en->value.p) : 0;
}

static void timer_change(struct buf *b, uint64_t conversation, uint32_t seconds)
{
	uint8_t key[8], value[4];
	struct crdt change;

	crdt_init(&change);
	put_be32(value, seconds);
	crdt_write(&change, CRDT_TIMER, crdt_conversation(key, conversation),
		   span_of(value, seconds ? sizeof value : 0));
	crdt_put(&change, b);
	crdt_release(&change);
}

int crypt_set_timer(struct crypt *x, uint64_t account, uint32_t seconds, struct err *e)
{
	struct content c = { .kind = CONTENT_TIMER, .timer_s = seconds };
	struct buf b = BUF_INIT;
	int rv;

	timer_change(&b, account, seconds);
	rv = crypt_send_change(x, account, &c, span_of(b.data, b.len), e);
	buf_release(&b);
	return rv;
}

static void timer_heard(struct crypt *x, const struct client_record *r, const struct content *c)
{
	struct buf b = BUF_INIT;

	/* Who still asks has no say in how long our own texts stay. */
	if (r->flags & FLAG_REQUEST && !(x->cfg.knows && x->cfg.knows(x->cfg.arg, r->from)))
		return;
	timer_change(&b, r->from == x->cfg.account ? c->conversation : r->from, c->timer_s);
	crypt_shared_merge(x, span_of(b.data, b.len), r);
	buf_release(&b);
}
