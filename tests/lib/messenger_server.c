/* What the phones' server knows: device lists, prekeys, and one group with its changes. */
#include "tests/lib/messenger_fixture_impl.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/base64.h"
#include "client/http/http.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- the directory -------------------------------------------------------- */

int phones_list_of(const struct phones *w, uint64_t account)
{
	unsigned i;

	for (i = 0; i < w->n; i++)
		if (w->phone[i].account == account && w->lists[i].len)
			return (int)i;
	return -1;
}

static void bytes_of(const char *body, const char *name, struct buf *out)
{
	json_t *o = json_loads(body, 0, NULL);
	const char *s = json_string_value(json_object_get(o, name));

	AN(s && base64url_get(out, s, strlen(s)));
	json_decref(o);
}

static void make_change(struct phones *w, const struct groupchange *c, const void *p, size_t n,
			const struct groupstate *before)
{
	unsigned i, k;

	for (i = 0; i < w->n; i++) {
		uint64_t account = w->phone[i].account;
		struct piece *r;

		for (k = 0; k < i && w->phone[k].account != account; k++)
			;
		if (k < i ||
		    (!groupstate_role(before, account) && !groupstate_role(&w->room, account)))
			continue;
		r = phones_piece_for(w, account);
		r->cls = 7;
		r->group = c->group;
		buf_put(&r->body, p, n);
	}
	buf_lv(&w->changes, p, n);
}

static void tell_group(struct phones *w, uint64_t account, uint32_t list)
{
	struct groupstate before = w->room;
	struct buf b = BUF_INIT;
	struct groupchange c;

	if (!groupstate_role(&w->room, account))
		return;
	groupstate_init_change(&w->room, &c, GROUPCHANGE_DEVICE, account, 0);
	c.number = list;
	groupchange_sign(&c, NULL, NULL);
	groupchange_encode(&b, &c);
	AZ(groupstate_apply(&w->room, &c));
	make_change(w, &c, b.data, b.len, &before);
	buf_release(&b);
}

/* As the shard: it must follow the newest one. */
static unsigned put_list(struct phones *w, const char *body)
{
	struct buf b = BUF_INIT;
	struct devlist l, old;
	unsigned i;

	bytes_of(body, "list", &b);
	AZ(devlist_decode(&l, b.data, b.len, NULL));
	AZ(devlist_verify(&l, NULL));
	for (i = 0; i < w->n; i++)
		if (w->phone[i].account == l.account)
			break;
	if (w->lists[i].len) {
		AZ(devlist_decode(&old, w->lists[i].data, w->lists[i].len, NULL));
		if (devlist_compare(&old, &l) > DEVLIST_REPLACED) {
			buf_release(&b);
			return 409;
		}
	}
	if (w->lists[i].len)
		tell_group(w, l.account, l.epoch);
	buf_release(&w->lists[i]);
	w->lists[i] = b;
	buf_lv(&w->older[i], b.data, b.len);
	return 200;
}

/* All lists from an epoch on, two at a time. */
static void lists_from(const struct phones *w, int at, unsigned from, struct buf *out)
{
	struct cursor c = cursor_of(w->older[at].data, w->older[at].len);
	unsigned epoch, n = 0;
	size_t len;

	for (epoch = 1; cursor_left(&c); epoch++) {
		const uint8_t *list = cursor_lv(&c, DEVLIST_BYTES_MAX, &len);

		if (epoch < from || n == 2)
			continue;
		buf_puts(out, n++ ? ",\"" : "\"");
		base64url_put(out, list, len);
		buf_puts(out, "\"");
	}
}

static struct shelf *shelf_of(struct phones *w, uint64_t account, uint32_t device)
{
	unsigned i;

	for (i = 0; i < w->n; i++)
		if (w->phone[i].account == account && w->phone[i].device == device)
			return &w->shelf[i];
	return NULL;
}

static void put_keys(struct phones *w, const struct phone *p, const char *body)
{
	struct shelf *s = shelf_of(w, p->account, p->device);
	struct prekeys *k = xmalloc(sizeof *k);
	struct buf b = BUF_INIT;
	unsigned i;

	bytes_of(body, "keys", &b);
	AZ(prekeys_decode(k, b.data, b.len, NULL));
	for (i = 0; i < k->n_signed; i++)
		s->keys.signed_keys[i] = k->signed_keys[i];
	if (k->n_signed)
		s->keys.n_signed = k->n_signed;
	s->keys.n_one_time = k->n_one_time;
	memcpy(s->keys.one_time, k->one_time, sizeof k->one_time);
	s->keys.n_kem = k->n_kem;
	memcpy(s->keys.kem, k->kem, sizeof k->kem);
	s->next_one = s->next_kem = 0;
	buf_release(&b);
	free(k);
}

static void bundle(struct buf *out, struct shelf *s, const struct devlist_device *d, uint32_t epoch)
{
	struct prekey_bundle *b = xcalloc(1, sizeof *b);
	struct buf bytes = BUF_INIT;
	unsigned i;

	b->device = d->device;
	b->list_epoch = epoch;
	memcpy(b->identity, d->identity, 32);
	for (i = 0; i < s->keys.n_signed; i++)
		if (s->keys.signed_keys[i].suite == PREKEY_SUITE_HYBRID)
			b->signed_key = s->keys.signed_keys[i];
	if (s->next_one < s->keys.n_one_time) {
		b->one_time = s->keys.one_time[s->next_one++];
		b->has_one_time = true;
	}
	b->kem = s->keys.kem[s->next_kem];
	b->has_kem = true;
	if (b->kem.kind == PREKEY_ONE_TIME && s->next_kem + 1 < s->keys.n_kem)
		s->next_kem++;
	prekey_bundle_encode(&bytes, b);
	base64url_put(out, bytes.data, bytes.len);
	buf_release(&bytes);
	free(b);
}

bool phones_removed(const struct phones *w, uint64_t account, uint32_t device)
{
	unsigned i;

	for (i = 0; i < w->n; i++)
		if (w->phone[i].account == account && w->phone[i].device == device)
			return w->phone[i].removed;
	return false;
}

static void take(struct phones *w, uint64_t account, const char *body, struct buf *out)
{
	json_t *o = json_loads(body, 0, NULL), *v;
	struct buf empty = BUF_INIT;
	struct devlist l;
	int at = phones_list_of(w, account);
	size_t i;

	w->takes++;
	AZ(devlist_decode(&l, w->lists[at].data, w->lists[at].len, NULL));
	buf_puts(out, "{\"bundles\":[");
	json_array_foreach(json_object_get(o, "devices"), i, v) {
		uint32_t device = (uint32_t)json_integer_value(v);
		const struct devlist_device *d = devlist_device(&l, device);
		struct shelf *s = shelf_of(w, account, device);

		if (!d || phones_removed(w, account, device))
			continue;
		if (!s || !s->keys.n_signed) {
			buf_printf(&empty, "%s%u", empty.len ? "," : "", device);
			continue;
		}
		buf_puts(out, out->data[out->len - 1] == '[' ? "\"" : ",\"");
		bundle(out, s, d, l.epoch);
		buf_puts(out, "\"");
	}
	buf_printf(out, "],\"epoch\":%u,\"empty\":[%.*s]}", l.epoch, (int)empty.len,
		   empty.len ? (const char *)empty.data : "");
	buf_release(&empty);
	json_decref(o);
}

/* ---- the group's shard ---------------------------------------------------- */

/* As the shard, but for the signature, which is the clients' to check here. */
static unsigned post_change(struct phones *w, const char *body, struct buf *out)
{
	struct groupstate before = w->room;
	struct buf b = BUF_INIT;
	struct groupchange c;
	enum group_verdict v;
	unsigned status = 200;

	bytes_of(body, "change", &b);
	AZ(groupchange_decode(&c, b.data, b.len, NULL));
	v = groupstate_apply(&w->room, &c);
	if (v == GROUP_ACCEPTED)
		make_change(w, &c, b.data, b.len, &before);
	else if (!groupstate_role(&w->room, c.actor) &&
		 !groupchange_verify_invite(&c, w->room.invite_key))
		status = 404;
	else
		status = 409;
	buf_clear(&b);
	base64url_put(&b, w->room.hash, sizeof w->room.hash);
	if (v == GROUP_STALE || v == GROUP_FORKED)
		buf_printf(out, "{\"type\":\"/problems/%s\",\"gepoch\":%u,\"hash\":\"%.*s\"}",
			   group_verdict_name(v), w->room.epoch, (int)b.len, (const char *)b.data);
	else if (status != 200)
		buf_printf(out, "{\"type\":\"/problems/%s\"}", group_verdict_name(v));
	buf_release(&b);
	return status;
}

static unsigned get_changes(const struct phones *w, const struct phone *p, unsigned from,
			    struct buf *out)
{
	struct cursor c = cursor_of(w->changes.data, w->changes.len);
	const char *comma = "";
	unsigned at;
	size_t n;

	if (!groupstate_role(&w->room, p->account))
		return 404;
	buf_puts(out, "{\"changes\":[");
	for (at = 1; cursor_left(&c); at++) {
		const uint8_t *change = cursor_lv(&c, GROUPCHANGE_BYTES_MAX, &n);

		if (at < from)
			continue;
		buf_printf(out, "%s\"", comma);
		base64url_put(out, change, n);
		buf_puts(out, "\"");
		comma = ",";
	}
	buf_puts(out, "]}");
	return 200;
}

unsigned phones_answer(struct phones *w, struct phone *p, const struct client_request *r,
		       const char *body, struct buf *out)
{
	uint64_t account;
	unsigned from;
	int at;

	if (strncmp(r->path, "/v1/groups", 10) == 0) {
		if (strcmp(r->method, "POST") == 0)
			return post_change(w, body, out);
		if (sscanf(r->path, "/v1/groups/%*x/messages?offset=%u", &from) == 1) {
			buf_puts(out, "{\"body\":\"");
			base64url_put(out, w->pieces[from - 1].body.data,
				      w->pieces[from - 1].body.len);
			buf_puts(out, "\"}");
			return 200;
		}
		AN(sscanf(r->path, "/v1/groups/%*x/changes?from=%u", &from) == 1);
		return get_changes(w, p, from, out);
	}
	if (strcmp(r->path, "/v1/devices/list") == 0) {
		return put_list(w, body);
	}
	if (strcmp(r->path, "/v1/keys") == 0) {
		put_keys(w, p, body);
		return 200;
	}
	if (strcmp(r->path, "/v1/keys/count") == 0) {
		struct shelf *s = shelf_of(w, p->account, p->device);

		buf_printf(out, "{\"onetime\":%u,\"kem\":%u}", s->keys.n_one_time - s->next_one,
			   s->keys.n_kem ? s->keys.n_kem - 1 - s->next_kem : 0);
		return 200;
	}
	if (strncmp(r->path, "/v1/transparency/", 17) == 0)
		return 404; /* this one has no key log */
	AN(sscanf(r->path, "/v1/keys/%16" SCNx64, &account) == 1);
	at = phones_list_of(w, account);
	if (at < 0)
		return 404;
	if (strstr(r->path, "/take")) {
		take(w, account, body, out);
		return 200;
	}
	w->lists_asked++;
	buf_puts(out, "{\"lists\":[");
	if (sscanf(r->path, "/v1/keys/%*x?from=%u", &from) == 1) {
		lists_from(w, at, from, out);
	} else {
		buf_puts(out, "\"");
		base64url_put(out, w->lists[at].data, w->lists[at].len);
		buf_puts(out, "\"");
	}
	buf_puts(out, "]}");
	return 200;
}
