/* Each call is a trip: a request after the other, each done() begins the next.  What all
 * begin with, once in a process's life, is to see whose bucket it is.
 *
 * A trip that was cancelled is gone at once, but when one of our own callbacks is on the
 * stack, a lane has work of it, or parts that it left in the bucket must go: then it ends
 * by itself, and its caller hears nothing. */
#include "media/store/s3.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/codec/hex.h"
#include "media/command.h"
#include "media/store/s3_impl.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define MARK "media.id"
#define AHEAD (S3_CHUNK - (16u << 10)) /* libcurl's pieces are that large */

static struct s3 *of(const struct media_store *s)
{
	return (struct s3 *)(void *)s;
}

/* ---- a trip's life --------------------------------------------------------------- */

static void trip_free(struct trip *t)
{
	s3_hush(t);
	t->over = true;
	if (t->working || t->inside)
		return; /* whoever that is comes here again */
	list_remove(&t->link);
	t->s3->n_trips--;
	if (t->fd >= 0)
		close(t->fd);
	digest_free(t->hash);
	digest_free(t->part_hash);
	s3_page_release(&t->page);
	buf_release(&t->line);
	if (t->text.data) /* a signature is as good as a key, for a while */
		explicit_bzero(t->text.data, t->text.cap);
	buf_release(&t->text);
	buf_release(&t->ahead);
	buf_release(&t->id);
	buf_release(&t->tags);
	buf_release(&t->list);
	free(t->chunk);
	free(t);
}

void s3_finish(struct trip *t, int status)
{
	struct media_store_call *c = t->c;
	struct err e = t->err;

	if (c) {
		c->priv[0] = NULL;
		t->c = NULL;
	}
	trip_free(t);
	if (c)
		c->done(c, status, status ? &e : NULL);
}

struct ask *s3_ask(struct trip *t, const char *method, const char *name,
		   void (*done)(struct trip *t, unsigned status, const struct buf *answer))
{
	t->ask = (struct ask){ .method = method, .name = name, .done = done };
	return &t->ask;
}

void s3_query(struct trip *t, const char *name, const char *value)
{
	AN(t->ask.n_query < sizeof t->ask.query / sizeof t->ask.query[0]);
	t->ask.query[t->ask.n_query++] = (struct sigv4_pair){ name, value };
}

/* ---- whose bucket it is ---------------------------------------------------------- */

static void on_marked(struct trip *t, unsigned status, const struct buf *answer)
{
	if (status != 200) {
		s3_finish(t, s3_refused(t, status, answer, "mark the bucket"));
		return;
	}
	t->s3->ours = true;
	t->first(t);
}

static void on_mark(struct trip *t, unsigned status, const struct buf *answer)
{
	const char *cluster = t->s3->cluster;
	uint8_t digest[32];
	struct s3_fault f;
	struct ask *a;

	s3_fault(answer->data, answer->len, &f);
	if (status == 200 && answer->len == 32 && !memcmp(answer->data, cluster, 32)) {
		t->s3->ours = true;
		t->first(t);
	} else if (status == 200) {
		s3_finish(t, err_set(&t->err, ERR_UNAVAILABLE,
				     "%s%s of bucket %s says that "
				     "another cluster's files lie there: take another prefix",
				     t->s3->place.prefix, MARK, t->s3->place.bucket));
	} else if (status == 404 && !strcmp(f.code, "NoSuchKey")) {
		sha256(cluster, 32, digest);
		hex_encode(t->digest_hex, digest, 32);
		a = s3_ask(t, "PUT", MARK, on_marked);
		a->payload = t->digest_hex;
		a->body = cluster;
		a->len = 32;
		a->fields[a->n_fields++] = (struct sigv4_pair){ "content-type", "text/plain" };
		s3_send(t);
	} else {
		s3_finish(t, s3_refused(t, status, answer, "read whose bucket it is"));
	}
}

static void on_full(struct trip *t, unsigned status, const struct buf *answer)
{
	(void)status;
	(void)answer;
	s3_finish(t, err_set(&t->err, ERR_UNAVAILABLE, "%d calls to the bucket are open",
			     S3_CALLS_MAX));
}

static void begin(struct media_store *store, struct media_store_call *c,
		  void (*first)(struct trip *t))
{
	struct trip *t = xcalloc(1, sizeof *t);
	struct s3 *s = of(store);

	t->s3 = s;
	t->c = c;
	t->first = first;
	t->fd = -1;
	list_init(&t->rest);
	list_append(&s->trips, &t->link);
	memcpy(t->name, c->name, MEDIA_NAME);
	c->priv[0] = t;
	if (s->n_trips++ >= S3_CALLS_MAX) {
		s3_ask(t, NULL, NULL, on_full);
		s3_later(t);
	} else if (s->ours) {
		first(t);
	} else {
		s3_ask(t, "GET", MARK, on_mark);
		s3_send(t);
	}
}

/* ---- objects: HEAD, GET ---------------------------------------------------------- */

static bool number(const char *s, uint64_t *v)
{
	char *end;

	if (!s || *s < '0' || *s > '9')
		return false;
	*v = strtoull(s, &end, 10);
	return !*end && *v < 1ull << 63;
}

static bool digest_of(const struct trip *t, uint8_t digest[32])
{
	const char *s = fetch_field(&t->req, S3_META);

	return s && hex_decode(digest, 32, s);
}

bool s3_object(struct trip *t, uint64_t *size, uint8_t digest[32])
{
	return number(fetch_field(&t->req, "content-length"), size) && digest_of(t, digest);
}

static int not_there(struct trip *t, unsigned status, const struct buf *answer)
{
	struct s3_fault f;

	s3_fault(answer->data, answer->len, &f);
	/* The answer to a HEAD has no words. */
	if (status == 404 && (!*f.code || !strcmp(f.code, "NoSuchKey")))
		return err_set(&t->err, ERR_NOT_FOUND, "object %s is not in the bucket", t->name);
	return s3_refused(t, status, answer, t->name);
}

static int strange(struct trip *t)
{
	return err_set(&t->err, ERR_DAMAGED, "object %s has no length or no digest", t->name);
}

static void on_head(struct trip *t, unsigned status, const struct buf *answer)
{
	struct media_store_call *c = t->c;

	if (status != 200)
		s3_finish(t, not_there(t, status, answer));
	else if (!s3_object(t, &c->size, c->digest))
		s3_finish(t, strange(t));
	else
		s3_finish(t, 0);
}

static void head(struct trip *t)
{
	t->c->fd = -1;
	s3_ask(t, "HEAD", t->name, on_head);
	s3_send(t);
}

/* "bytes 5-9/100" of what was asked for, and its digest. */
static bool range_good(struct trip *t)
{
	const char *s = fetch_field(&t->req, "content-range");
	uint64_t from, to, size;
	char end;

	if (!s ||
	    sscanf(s, "bytes %" SCNu64 "-%" SCNu64 "/%" SCNu64 "%c", &from, &to, &size, &end) !=
		    3 ||
	    from != t->at || to != t->end - 1 || size <= to)
		return false;
	t->c->size = size;
	return digest_of(t, t->c->digest);
}

/* A part to who asked.  false: he wants no more for now, or nothing any more. */
static bool give(struct trip *t, const void *p, size_t n)
{
	bool more;

	t->go = false;
	t->inside = true;
	more = t->c->part(t->c, p, n);
	t->inside = false;
	t->go = t->c && (t->go || more);
	return t->go;
}

static enum fetch_part on_part(struct fetch_req *r, const void *p, size_t n)
{
	struct trip *t = r->arg;

	if (!t->moved && !range_good(t)) {
		t->given_up = true;
		err_set(&t->err, ERR_DAMAGED, "object %s: no answer to a range, or no digest",
			t->name);
		return FETCH_STOP;
	}
	t->moved = true;
	if (n > t->end - t->at) {
		t->given_up = true;
		err_set(&t->err, ERR_DAMAGED, "object %s: more than the range", t->name);
		return FETCH_STOP;
	}
	t->at += n;
	if (t->go && !t->ahead.len) {
		give(t, p, n);
		t->given_up = !t->c;
		return t->c ? FETCH_MORE : FETCH_STOP;
	}
	buf_put(&t->ahead, p, n);
	return t->ahead.len < AHEAD ? FETCH_MORE : FETCH_HOLD;
}

static void on_got(struct trip *t, unsigned status, const struct buf *answer)
{
	if (!t->c) { /* cancelled inside part() */
		trip_free(t);
	} else if (status != 206) {
		s3_finish(t, status == 200 ? strange(t) : not_there(t, status, answer));
	} else if (t->at < t->end) {
		s3_finish(t, err_set(&t->err, ERR_DAMAGED, "object %s is cut", t->name));
	} else if (t->ahead.len) {
		t->whole = true;
	} else {
		s3_finish(t, 0);
	}
}

static void range(struct trip *t)
{
	snprintf(t->range, sizeof t->range, "bytes=%" PRIu64 "-%" PRIu64, t->at, t->end - 1);
}

static void get(struct trip *t)
{
	struct ask *a;

	t->at = t->c->from;
	t->end = t->at + t->c->len;
	t->go = true;
	if (t->at == t->end) { /* there is no range for that */
		head(t);
		return;
	}
	a = s3_ask(t, "GET", t->name, on_got);
	a->fields[a->n_fields++] = (struct sigv4_pair){ "range", t->range };
	a->part = on_part;
	a->before = range;
	s3_send(t);
}

static void s3_go(struct media_store *s, struct media_store_call *c)
{
	struct trip *t = c->priv[0];
	struct buf b;

	(void)s;
	if (!t)
		return;
	t->go = true;
	if (t->inside)
		return;
	if (t->ahead.len) {
		b = t->ahead;
		buf_init(&t->ahead);
		give(t, b.data, b.len);
		buf_release(&b);
		if (!t->c) {
			trip_free(t);
			return;
		}
	}
	if (t->whole)
		s3_finish(t, 0);
	else
		fetch_go(&t->req);
}

/* ---- uploads that nobody finished ------------------------------------------------ */

static void tidy_next(struct trip *t);

static void on_aborted(struct trip *t, unsigned status, const struct buf *answer)
{
	(void)status; /* what is left is found the next time */
	(void)answer;
	tidy_next(t);
}

static void tidy_next(struct trip *t)
{
	while (t->page_at < t->page.keys.len && t->id_at < t->page.ids.len) {
		const char *key = (char *)t->page.keys.data + t->page_at,
			   *id = (char *)t->page.ids.data + t->id_at;
		size_t n = strlen(t->s3->place.prefix);

		t->page_at += strlen(key) + 1;
		t->id_at += strlen(id) + 1;
		if (strncmp(key, t->s3->place.prefix, n) || strcmp(key + n, t->name))
			continue;
		s3_ask(t, "DELETE", t->name, on_aborted);
		s3_query(t, "uploadId", id);
		s3_send(t);
		return;
	}
	t->tidied(t);
}

static void on_uploads(struct trip *t, unsigned status, const struct buf *answer)
{
	/* Some services know no such list, and some keys must not read it: then the
	 * bucket's own rules have to end old uploads (docs/internals/media.md). */
	if (!status) {
		s3_finish(t, t->err.code);
		return;
	}
	if (status != 200 || s3_page(answer->data, answer->len, &t->page, &t->err))
		buf_clear(&t->page.keys);
	t->page_at = t->id_at = 0;
	tidy_next(t);
}

void s3_tidy(struct trip *t, void (*tidied)(struct trip *t))
{
	struct ask *a = s3_ask(t, "GET", NULL, on_uploads);

	t->tidied = tidied;
	a->answer_max = S3_LIST_BYTES;
	snprintf(t->after, sizeof t->after, "%s%s", t->s3->place.prefix, t->name);
	s3_query(t, "uploads", "");
	s3_query(t, "prefix", t->after);
	s3_query(t, "encoding-type", "url");
	s3_send(t);
}

/* ---- DELETE ---------------------------------------------------------------------- */

static void on_deleted(struct trip *t, unsigned status, const struct buf *answer)
{
	int rv = status / 100 == 2 ? 0 : not_there(t, status, answer);

	s3_finish(t, rv == ERR_NOT_FOUND ? 0 : rv);
}

static void del_object(struct trip *t)
{
	s3_ask(t, "DELETE", t->name, on_deleted);
	s3_send(t);
}

static void del(struct trip *t)
{
	s3_tidy(t, del_object);
}

/* ---- LIST ------------------------------------------------------------------------ */

static void list_next(struct trip *t);

/* What is no object's name is none of ours: a page may have nothing else, and then the
 * next one is asked for, so that who gets no names knows that there are none. */
static void on_list(struct trip *t, unsigned status, const struct buf *answer)
{
	size_t n = strlen(t->s3->place.prefix), at;
	struct media_store_call *c = t->c;
	const char *key = "";

	if (status != 200) {
		s3_finish(t, s3_refused(t, status, answer, "list"));
		return;
	}
	if (s3_page(answer->data, answer->len, &t->page, &t->err)) {
		err_wrap(&t->err, "list");
		s3_finish(t, ERR_UNAVAILABLE);
		return;
	}
	for (at = 0; at < t->page.keys.len; at += strlen(key) + 1) {
		uint8_t id[MEDIA_ID];

		key = (char *)t->page.keys.data + at;
		if (!strncmp(key, t->s3->place.prefix, n) && strlen(key + n) == MEDIA_NAME - 1 &&
		    media_id(id, key + n) && c->names.len < MEDIA_LIST_MAX * MEDIA_NAME)
			buf_put(&c->names, key + n, MEDIA_NAME);
	}
	c->more = t->page.more;
	if (!c->more || c->names.len) {
		s3_finish(t, 0);
	} else if (strcmp(key, t->after) <= 0) {
		err_set(&t->err, ERR_UNAVAILABLE, "list: the server turns in a circle");
		s3_finish(t, ERR_UNAVAILABLE);
	} else {
		snprintf(t->after, sizeof t->after, "%s", key);
		list_next(t);
	}
}

static void list_next(struct trip *t)
{
	struct ask *a = s3_ask(t, "GET", NULL, on_list);

	a->answer_max = S3_LIST_BYTES;
	snprintf(t->many, sizeof t->many, "%d", MEDIA_LIST_MAX);
	s3_query(t, "list-type", "2");
	s3_query(t, "max-keys", t->many);
	s3_query(t, "encoding-type", "url");
	if (*t->s3->place.prefix)
		s3_query(t, "prefix", t->s3->place.prefix);
	if (*t->after)
		s3_query(t, "start-after", t->after);
	s3_send(t);
}

static void list(struct trip *t)
{
	buf_clear(&t->c->names);
	if (*t->name)
		snprintf(t->after, sizeof t->after, "%s%s", t->s3->place.prefix, t->name);
	list_next(t);
}

/* ---- the store ------------------------------------------------------------------- */

static void s3_store_put(struct media_store *s, struct media_store_call *c)
{
	begin(s, c, s3_put);
}

static void s3_get(struct media_store *s, struct media_store_call *c)
{
	begin(s, c, get);
}

static void s3_head(struct media_store *s, struct media_store_call *c)
{
	begin(s, c, head);
}

static void s3_del(struct media_store *s, struct media_store_call *c)
{
	begin(s, c, del);
}

static void s3_list(struct media_store *s, struct media_store_call *c)
{
	begin(s, c, list);
}

static void s3_cancel(struct media_store *s, struct media_store_call *c)
{
	struct trip *t = c->priv[0];

	(void)s;
	if (!t)
		return;
	c->priv[0] = NULL;
	t->c = NULL;
	if (!t->inside && !s3_put_left(t))
		trip_free(t);
}

static bool s3_url(struct media_store *store, const char *name, uint32_t seconds, struct buf *out)
{
	const struct s3 *s = of(store);
	struct sigv4 q = { .id = s->key.id,
			   .secret = s->key.secret,
			   .region = s->place.region,
			   .service = "s3",
			   .time_s = clock_wall_ms(s->clock) / 1000,
			   .method = "GET",
			   .fields = { { "host", s->place.host } },
			   .n_fields = 1 };
	struct buf path = BUF_INIT;

	if (!s->place.direct)
		return false;
	if (!s->place.in_host)
		buf_printf(&path, "/%s", s->place.bucket);
	buf_printf(&path, "/%s%s", s->place.prefix, name);
	buf_u8(&path, 0);
	q.path = (char *)path.data;
	buf_puts(out, s->place.server);
	sigv4_presign(out, &q, seconds, *s->key.token ? s->key.token : NULL);
	buf_release(&path);
	return true;
}

void s3_stop(struct media_store *store)
{
	struct list over, *l; /* those that still work end by themselves */

	list_init(&over);
	while ((l = list_pop(&of(store)->trips))) {
		struct trip *t = container_of(l, struct trip, link);

		list_append(&over, l);
		if (t->over)
			continue;
		err_set(&t->err, ERR_CLOSED, "the server ends");
		s3_finish(t, ERR_CLOSED);
	}
	while ((l = list_pop(&over)))
		list_append(&of(store)->trips, l);
}

static void s3_close(struct media_store *store)
{
	struct s3 *s = of(store);

	s3_stop(store);
	AN(list_empty(&s->trips));
	fetch_close(s->fetch);
	s3_timer_close(s);
	explicit_bzero(&s->key, sizeof s->key);
	free(s);
}

static const struct media_store_ops s3_ops = {
	.put = s3_store_put,
	.get = s3_get,
	.head = s3_head,
	.del = s3_del,
	.list = s3_list,
	.go = s3_go,
	.cancel = s3_cancel,
	.url = s3_url,
	.close = s3_close,
};

int s3_reload(struct media_store *store, struct err *e)
{
	struct s3 *s = of(store);
	struct s3_key key;
	int rv = s3_key_read(&key, s->place.key, e);

	if (!rv)
		s->key = key;
	explicit_bzero(&key, sizeof key);
	return rv;
}

void s3_info(const struct media_store *store, struct s3_info *out)
{
	const struct s3 *s = of(store);

	*out = (struct s3_info){ .place = &s->place,
				 .calls = s->n_trips,
				 .requests = s->requests,
				 .failed = s->failed,
				 .again = s->again,
				 .why = s->why };
	if (s->down)
		out->down_ms = clock_ms(s->clock) - s->down_since_ms + 1;
}

int s3_open(struct media_store **out, const char *place, void *loop, struct lanes *l,
	    const uint8_t cluster_id[16], struct clock *clock, struct rand *rand, struct err *e)
{
	struct s3 *s = xcalloc(1, sizeof *s);
	int rv;

	s->store.ops = &s3_ops;
	s->lanes = l;
	s->clock = clock;
	s->rand = rand;
	list_init(&s->trips);
	list_init(&s->resting);
	hex_encode(s->cluster, cluster_id, 16);
	rv = s3_place(&s->place, place, e);
	if (!rv)
		rv = s3_reload(&s->store, e);
	if (!rv)
		rv = fetch_open(&s->fetch, loop, e);
	if (rv) {
		free(s);
		return rv;
	}
	fetch_connections(s->fetch, S3_CALLS_MAX);
	s3_timer_open(s, loop);
	*out = &s->store;
	return 0;
}
