/* The engine's cipher (client/engine/cipher.h): contents become parcels, letters become
 * contents. */
#include "client/messenger/groups.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/proto/wire.h"
#include "client/e2ee/archive.h"
#include "client/store/store_state.h"

#include <stdlib.h>
#include <string.h>

#define TARGETS_MAX (2 * DEVLIST_DEVICES_MAX)

static struct crypt *crypt_of(struct client_cipher *c)
{
	return (struct crypt *)c;
}

/* ---- packing -------------------------------------------------------------- */

/* All devices that one content is for: the recipient's, then our own other ones. */
struct targets {
	unsigned n, n_theirs;
	struct peer peer[TARGETS_MAX];
	struct sessions sessions[TARGETS_MAX];
	struct letter_to to[TARGETS_MAX];
};

/* False: a session is missing, and was asked for. */
static bool add_targets(struct crypt *x, struct targets *t, struct person *p)
{
	bool complete = true;
	unsigned i;

	for (i = 0; i < p->list.n; i++) {
		const struct devlist_device *d = &p->list.devices[i];
		struct peer *peer = &t->peer[t->n];
		struct sessions *s = &t->sessions[t->n];
		enum sessions_need need;

		if ((p->account == x->cfg.account && d->device == x->cfg.device) ||
		    p->gone >> i & 1)
			continue;
		crypt_peer(peer, p->account, d);
		/* A damaged row is as good as none: the next handshake mends it. */
		if (crypt_sessions_get(x, p->account, d->device, s))
			sessions_init(s);
		t->to[t->n].peer = peer;
		t->to[t->n].sessions = s;
		t->n++;
		need = sessions_need(s, &x->self, peer, crypt_now_ms(x));
		if (need != SESSIONS_READY)
			p->want_keys = true;
		complete = complete && need != SESSIONS_NONE;
	}
	return complete;
}

/* Own other devices get a copy of what people said and did (protocol.md 9). */
static bool copied(uint8_t cls)
{
	return cls == 1 || cls == 3;
}

/* What our own devices tell each other: group keys, and who lacks one; shared state. */
static bool among_devices(uint8_t cls)
{
	return cls == 3 || cls == 4 || cls == 6;
}

static void put_keys(struct buf *b, const struct letter_to *to, unsigned n)
{
	unsigned i;

	buf_clear(b);
	if (n == 0)
		return;
	wire_make_array(b, n);
	for (i = 0; i < n; i++) {
		const struct wire_key key = {
			.device = to[i].peer->device,
			.kind = (uint8_t)to[i].kind,
			.bytes = { to[i].key.data, (uint32_t)to[i].key.len },
		};

		wire_make_key(b, &key);
	}
}

static int seal(struct crypt *x, struct targets *t, const struct client_entry *e)
{
	struct buf plain = BUF_INIT;
	unsigned i, failed;
	int rv = crypt_unseal(x->cfg.vault, e->mid, e->body, e->body_len, &plain);

	buf_clear(&x->parcel);
	if (!rv)
		rv = letter_seal(&x->self, t->to, t->n, plain.len ? plain.data : NULL, plain.len,
				 crypt_now_ms(x), x->cfg.rand, &x->parcel, &failed, NULL);
	prim_wipe_buf(&plain);
	if (rv)
		return rv;
	put_keys(&x->keys, t->to, t->n_theirs);
	put_keys(&x->own, t->to + t->n_theirs, t->n - t->n_theirs);
	for (i = 0; i < t->n; i++) {
		crypt_sessions_put(x, t->peer[i].account, t->peer[i].device, &t->sessions[i]);
		buf_release(&t->to[i].key);
	}
	return 0;
}

/* Why it cannot go now, for whom it is. */
static enum client_packed people_ready(struct crypt *x, struct person *p, uint8_t cls,
				       const char **problem)
{
	if (p->account == x->cfg.account &&
	    (!among_devices(cls) || (p->has_list && !crypt_has_readers(x, p)))) {
		*problem = "yourself";
		return CLIENT_PACK_REFUSED;
	}
	if (p->want_list)
		return CLIENT_PACK_LATER;
	if ((p->flags & PERSON_UNPROVEN) && p->refused) {
		crypt_look_up(x, p->account);
		return CLIENT_PACK_LATER;
	}
	if (p->flags & PERSON_UNPROVEN) {
		p->refused = true;
		*problem = "unproven";
		return CLIENT_PACK_REFUSED;
	}
	if (!p->has_list && p->absent) {
		*problem = "no-keys";
		return CLIENT_PACK_REFUSED;
	}
	if (!p->has_list) {
		crypt_look_up(x, p->account);
		return CLIENT_PACK_LATER;
	}
	if (!crypt_has_readers(x, p)) {
		/* All were removed.  The next message finds out whether there are others. */
		p->gone = 0;
		*problem = "no-keys";
		return CLIENT_PACK_REFUSED;
	}
	if ((p->flags & PERSON_VERIFIED) && (p->flags & PERSON_CHANGED)) {
		*problem = "identity-changed";
		return CLIENT_PACK_REFUSED;
	}
	return CLIENT_PACKED;
}

static enum client_packed on_pack(struct client_cipher *c, const struct client_entry *e,
				  struct client_parcel *out, const char **problem)
{
	struct crypt *x = crypt_of(c);
	struct person *p, *me = crypt_meet(x, x->cfg.account);
	enum client_packed how;
	struct targets *t;
	bool complete;
	unsigned i;

	if (group_is(e->to))
		return room_pack(x, e, out, problem);
	p = crypt_meet(x, e->to);
	how = people_ready(x, p, e->cls, problem);
	if (how != CLIENT_PACKED)
		return how;
	if (me->want_list || x->succeeding)
		return CLIENT_PACK_LATER;
	if (x->unlisted) {
		*problem = "not-linked";
		return CLIENT_PACK_REFUSED;
	}
	t = xcalloc(1, sizeof *t);
	complete = add_targets(x, t, p);
	t->n_theirs = t->n;
	if (copied(e->cls) && p != me)
		complete = add_targets(x, t, me) && complete;
	if (!complete && p->barren) {
		/* The next message may ask again. */
		p->barren = false;
		*problem = "no-prekeys";
		how = CLIENT_PACK_REFUSED;
	} else if (!complete) {
		how = CLIENT_PACK_LATER;
	} else if (seal(x, t, e)) {
		*problem = "damaged";
		how = CLIENT_PACK_REFUSED;
	} else {
		memset(out, 0, sizeof *out);
		out->list = p->list.epoch;
		out->ownlist = me->list.epoch;
		/* An empty message has no body; it is a parcel all the same. */
		out->body = x->parcel.len ? x->parcel.data : (const uint8_t *)"";
		out->body_len = (uint32_t)x->parcel.len;
		out->keys = x->keys.data;
		out->keys_len = (uint32_t)x->keys.len;
		out->own = x->own.data;
		out->own_len = (uint32_t)x->own.len;
	}
	for (i = 0; i < t->n; i++)
		sessions_release(&t->sessions[i]);
	prim_wipe(t, sizeof *t);
	free(t);
	return how;
}

static void on_outdated(struct client_cipher *c, const struct client_entry *e,
			const struct client_misfit *m)
{
	struct crypt *x = crypt_of(c);
	struct person *p;
	unsigned i;

	x->counts.repacked++;
	if (group_is(e->to)) {
		room_want_changes(room_meet(x, e->to));
		return;
	}
	p = crypt_meet(x, m->own ? x->cfg.account : e->to);
	/* Other devices are missing: perhaps one of those that were left out. */
	if (!m->n_stale)
		p->gone = 0;
	for (i = 0; i < m->n_stale; i++)
		p->gone |= crypt_bit(p, m->stale[i]);
	/* It may be ours that is old: own copies are judged too. */
	crypt_look_up(x, e->to);
	crypt_look_up(x, x->cfg.account);
}

/* ---- opening -------------------------------------------------------------- */

/* Kept until the sender's list is here: u8 kind, u32 list, u64 offset, lv key, the record
 * as in a store's op. */
void crypt_keep_letter(struct crypt *x, const struct client_letter *l)
{
	struct client_record r = l->record;
	struct buf b = BUF_INIT;

	r.form = CLIENT_PLAIN;
	buf_u8(&b, l->kind);
	buf_u32(&b, l->list);
	buf_u64(&b, l->offset);
	buf_lv(&b, l->key, l->key_len);
	store_encode_record(&b, &r);
	crypt_row_put(x, CRYPT_LETTER, r.n, 0, b.data, b.len);
	x->waiting += r.group == 0;
	buf_release(&b);
}

static uint32_t reason_of(int rv)
{
	return rv == ERR_NO_SESSION ? CONTENT_NO_SESSION :
	       rv == ERR_PREKEY	    ? CONTENT_NO_PREKEY :
	       rv == ERR_CHECKSUM   ? CONTENT_BAD_MAC :
				      CONTENT_DAMAGED;
}

static void renew_session(struct person *p, uint32_t device)
{
	p->renew |= crypt_bit(p, device);
	p->want_keys = true;
}

/* What people would miss is asked for again; a lost tick is a lost tick. */
static enum client_opened unreadable(struct crypt *x, const struct client_letter *l,
				     struct person *p, int rv)
{
	struct todo t = { .what = TODO_RETRY, .account = l->record.from, .reason = reason_of(rv) };

	x->counts.unreadable++;
	if (l->record.cls != 1 && l->record.cls != 3 && l->record.cls != 4)
		return CLIENT_OPEN_SILENT;
	if (l->record.cls == 4)
		t.what = TODO_ASK_KEY; /* with the others that it has for us */
	else
		memcpy(t.mid, l->record.mid, 16);
	if (p->has_list && (l->record.from != x->cfg.account || l->record.cls == 4) &&
	    crypt_may_reset(x, p)) {
		/* With a new session, as the old one may be what is wrong. */
		renew_session(p, l->record.device);
		crypt_owe(x, &t);
	}
	if (l->record.cls == 4)
		return CLIENT_OPEN_SILENT;
	crypt_tell(x, CRYPT_EV_UNREADABLE, l->record.from, err_text(rv));
	return CLIENT_OPEN_FAILED;
}

/* All devices of the account get it; one is new and lacks it. */
static bool history_is_ours(const struct crypt *x, const struct content *c)
{
	struct archive_head h;
	struct cursor at;

	return archive_open(&at, &h, c->data.p, c->data.n) == 0 && h.device == x->cfg.device;
}

/* Contents that are for the encryption itself.  True: people see nothing of it. */
static bool housekeeping(struct crypt *x, struct person *p, const struct client_letter *l,
			 const struct content *c)
{
	struct todo t = { .what = TODO_RESEND, .account = l->record.from };
	bool own = l->record.from == x->cfg.account;

	if (c->kind == CONTENT_HISTORY)
		return !history_is_ours(x, c);
	if (c->kind == CONTENT_STATE) {
		crypt_shared_heard(x, &l->record, c);
		return true;
	}
	if (c->kind == CONTENT_SENDER_KEY) {
		room_take_key(x, l->record.from, l->record.device, &c->data);
		return true;
	}
	if (c->kind != CONTENT_RETRY && c->kind != CONTENT_RESET)
		return false;
	/* What another device of ours asked somebody else comes as a copy. */
	if ((own && c->conversation != x->cfg.account) || !crypt_may_reset(x, p))
		return true;
	x->counts.resets++;
	if (c->kind == CONTENT_RETRY && c->reason == CONTENT_NO_SENDER_KEY) {
		t.what = TODO_GIVE_KEYS;
		crypt_owe(x, &t);
		return true;
	}
	if (own)
		return true;
	renew_session(p, l->record.device);
	memcpy(t.mid, c->ref.mid, 16);
	if (c->kind == CONTENT_RETRY && c->ref.sender == x->cfg.account)
		crypt_owe(x, &t);
	return true;
}

/* Does the content say what the envelope says?  An own copy names whom it was sent to,
 * which the envelope does not. */
static bool fits(const struct crypt *x, const struct client_letter *l, const struct content *c)
{
	if (l->record.from == x->cfg.account)
		return memcmp(c->mid, l->record.mid, 16) == 0;
	return content_fits(c, x->cfg.account, l->record.mid);
}

static enum client_opened judge(struct crypt *x, struct person *p, const struct client_letter *l,
				struct buf *content)
{
	struct content c;
	int rv = content_decode(&c, content->data, content->len, NULL);

	/* A kind of later versions is kept, and shown as that. */
	if (rv == ERR_VERSION)
		return CLIENT_OPENED;
	if (rv || !fits(x, l, &c) || content_class(c.kind) != l->record.cls ||
	    (l->record.cls == 6 && l->record.from != x->cfg.account)) {
		x->counts.misfits++;
		return CLIENT_OPEN_SILENT;
	}
	crypt_log_heard(x, p, &c);
	return housekeeping(x, p, l, &c) ? CLIENT_OPEN_SILENT : CLIENT_OPENED;
}

static enum client_opened open_from(struct crypt *x, struct person *p,
				    const struct devlist_device *d, const struct client_letter *l,
				    struct buf *content, struct buf *sealed)
{
	const struct client_record *r = &l->record;
	struct letter_opened o;
	enum client_opened how;
	struct sessions s;
	struct peer peer;
	struct err e;
	int rv;

	crypt_peer(&peer, p->account, d);
	if (crypt_sessions_get(x, p->account, d->device, &s))
		sessions_init(&s);
	rv = letter_open(&x->self, &x->keyring, &peer, &s, (enum session_kind)l->kind, l->key,
			 l->key_len, r->body, r->body_len, crypt_now_ms(x), &o, &e);
	if (rv) {
		sessions_release(&s);
		if (rv != ERR_REPEATED)
			return unreadable(x, l, p, rv);
		x->counts.repeated++;
		return CLIENT_OPEN_SILENT;
	}
	crypt_sessions_put(x, p->account, d->device, &s);
	sessions_release(&s);
	if (o.keyring_changed)
		crypt_keep_keyring(x);
	if (o.heartbeat) {
		const struct todo t = { .what = TODO_EMPTY, .account = p->account };

		crypt_owe(x, &t);
	}
	x->counts.opened++;
	if (o.empty)
		return CLIENT_OPEN_SILENT;
	how = judge(x, p, l, &o.content);
	if (how == CLIENT_OPENED) {
		crypt_seal_content(x, r->mid, o.content.data, o.content.len, sealed);
		*content = o.content;
	} else {
		prim_wipe_buf(&o.content);
	}
	return how;
}

static enum client_opened open_any(struct crypt *x, const struct client_letter *l,
				   struct buf *content, struct buf *sealed)
{
	const struct devlist_device *d;
	struct person *p;

	/* The copy for our other devices comes by here too. */
	if (l->record.from == x->cfg.account && l->record.device == x->cfg.device)
		return CLIENT_OPEN_SILENT;
	if (l->record.group) {
		if (x->late)
			crypt_row_put(x, CRYPT_LETTER, l->record.n, 0, NULL, 0);
		return room_open(x, l, content, sealed);
	}
	p = crypt_meet(x, l->record.from);
	d = p->has_list ? devlist_device(&p->list, l->record.device) : NULL;
	if (l->kind == 0) {
		/* It was written before this device was on the list. */
		x->counts.unreadable++;
		return l->record.cls == 1 ? CLIENT_OPEN_FAILED : CLIENT_OPEN_SILENT;
	}
	if (!d && !x->late) {
		crypt_keep_letter(x, l);
		crypt_look_up(x, l->record.from);
		return CLIENT_OPEN_LATER;
	}
	if (x->late)
		crypt_row_put(x, CRYPT_LETTER, l->record.n, 0, NULL, 0);
	if (!d)
		return unreadable(x, l, p, ERR_IDENTITY);
	return open_from(x, p, d, l, content, sealed);
}

static enum client_opened on_open(struct client_cipher *c, const struct client_letter *l,
				  struct buf *content, struct buf *sealed)
{
	enum client_opened how = open_any(crypt_of(c), l, content, sealed);

	if (how == CLIENT_OPENED)
		crypt_fading_opened(crypt_of(c), &l->record, content);
	return how;
}

/* ---- letters that waited -------------------------------------------------- */

struct waiting {
	uint64_t *n;
	size_t count, cap;
};

static void gather(void *arg, const struct client_row *r)
{
	struct waiting *w = arg;

	if (r->table != CRYPT_LETTER)
		return;
	if (w->count == w->cap) {
		w->cap = w->cap ? 2 * w->cap : 16;
		w->n = xrealloc(w->n, w->cap * sizeof *w->n);
	}
	w->n[w->count++] = r->id;
}

static int ascending(const void *a, const void *b)
{
	uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

	return x < y ? -1 : x > y;
}

static bool take_record(void *arg, const struct store_op *op)
{
	if (op->kind == STORE_RECORD)
		*(struct client_record *)arg = op->record;
	return true;
}

static bool read_letter(const struct buf *b, struct client_letter *l)
{
	struct cursor c = cursor_of(b->data, b->len);
	size_t n;

	memset(l, 0, sizeof *l);
	l->kind = cursor_u8(&c);
	l->list = cursor_u32(&c);
	l->offset = cursor_u64(&c);
	l->key = cursor_lv(&c, WIRE_KEY_BYTES_MAX, &n);
	l->key_len = (uint32_t)n;
	if (c.bad || store_each(c.p, cursor_left(&c), take_record, &l->record, 0, NULL))
		return false;
	l->record.form = CLIENT_SEALED;
	return l->record.n != 0;
}

static void open_late(struct crypt *x, const struct client_letter *l)
{
	x->late = true;
	client_open_late(x->client, l);
	x->late = false;
}

void crypt_open_body(struct crypt *x, uint64_t n, const struct buf *body)
{
	struct buf b = BUF_INIT;
	struct client_letter l;

	if (crypt_row_get(x, CRYPT_LETTER, n, 0, &b) == 0 && read_letter(&b, &l)) {
		l.offset = 0;
		l.record.body = body->data;
		l.record.body_len = (uint32_t)body->len;
		open_late(x, &l);
	}
	buf_release(&b);
}

/* 0: what they wait for is wanted, after a restart.  Those of groups are not counted: their
 * keys may never come. */
void crypt_open_waiting(struct crypt *x, uint64_t whose)
{
	struct waiting w = { 0 };
	size_t i, before = x->waiting;

	keyrows_each(&x->rows, gather, &w);
	x->waiting = w.count;
	if (w.count)
		qsort(w.n, w.count, sizeof *w.n, ascending);
	for (i = 0; i < w.count; i++) {
		struct buf b = BUF_INIT;
		struct client_letter l;

		if (crypt_row_get(x, CRYPT_LETTER, w.n[i], 0, &b) || !read_letter(&b, &l)) {
			crypt_row_put(x, CRYPT_LETTER, w.n[i], 0, NULL, 0);
			x->waiting--;
		} else if (l.record.group) {
			x->waiting--;
			if (whose == 0)
				room_meet(x, l.record.group)->want_open = true;
			else if (l.record.group == whose && x->client)
				open_late(x, &l);
		} else if (whose == 0) {
			crypt_look_up(x, l.record.from);
		} else if (l.record.from == whose && x->client) {
			open_late(x, &l);
			x->waiting--;
		}
		buf_release(&b);
	}
	free(w.n);
	if (before && !x->waiting)
		crypt_tell(x, CRYPT_EV_OPENED, whose, NULL);
}

static void on_settled(struct client_cipher *c, const struct client_settled *d)
{
	crypt_shared_settled(crypt_of(c), d);
	crypt_fading_settled(crypt_of(c), d);
}

const struct client_cipher_ops crypt_ops = {
	.pack = on_pack,
	.outdated = on_outdated,
	.open = on_open,
	.settled = on_settled,
};
