/* The key log (base/proto/keylog.h): a device list counts when the server has proved that it is
 * the one that everybody is shown.
 *
 *	first look   the log's key, its cluster and number of shards are pinned, as an
 *	             account's identity is; and the head of the log of that shard
 *	each look    a head signed by that key, of a log that begins with the pinned one;
 *	             the list is the newest that the log has of the account
 *	messages     carry the head that their sender has of the recipient's log, so that
 *	             a server which keeps two logs is found by those whom it keeps apart
 *
 * What does not hold is told, the list is not taken, and nothing is sent to that account
 * until the server proves better.  A cluster that has shown no log yet may have none, until
 * a message says that others see one. */
#include "client/messenger/groups.h"
#include "base/alloc.h"
#include "client/messenger/directory.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define DAY_MS 86400000ull
#define ROW_VERSION 1
#define ROW_LEN (1 + SIGN_PUBLIC_LEN + 16 + 4 + 8 + SHA256_LEN + 8)

static struct keylog_head *known(const struct crypt *x, uint64_t account)
{
	return x->log.shards ? map_get(&x->log.heads, 1 + keylog_shard(account, x->log.shards)) :
			       NULL;
}

/* Of the day on which the own account was last looked at. */
#define WATCHED_ROW (1ull << 32)

const struct keylog_head *crypt_log_head(const struct crypt *x, uint64_t account,
					 const uint8_t **key)
{
	*key = x->log.key;
	return known(x, account);
}

/* ---- rows ---------------------------------------------------------------------------- */

static void pin(struct crypt *x, const struct keylog_head *head)
{
	struct keylog_head *h = map_get(&x->log.heads, 1 + head->shard);
	struct buf b = BUF_INIT;

	if (!h) {
		h = xmalloc(sizeof *h);
		map_put(&x->log.heads, 1 + head->shard, h);
	}
	*h = *head;
	x->log.shards = head->shards;
	buf_u8(&b, ROW_VERSION);
	buf_put(&b, x->log.key, sizeof x->log.key);
	buf_put(&b, h->cluster, sizeof h->cluster);
	buf_u32(&b, h->shards);
	buf_u64(&b, h->size);
	buf_put(&b, h->root, sizeof h->root);
	buf_u64(&b, h->time_s);
	crypt_row_put(x, CRYPT_LOG, h->shard, 0, b.data, b.len);
	buf_release(&b);
}

static void watched(struct crypt *x)
{
	uint8_t day[8];

	x->log.watched_day = crypt_now_ms(x) / DAY_MS;
	put_u64(day, x->log.watched_day);
	crypt_row_put(x, CRYPT_LOG, WATCHED_ROW, 0, day, sizeof day);
}

int crypt_log_load(struct crypt *x, uint64_t shard)
{
	struct keylog_head *h = xcalloc(1, sizeof *h);
	struct buf b = BUF_INIT;
	int rv = crypt_row_get(x, CRYPT_LOG, shard, 0, &b);
	struct cursor c;

	if (!rv && shard == WATCHED_ROW && b.len == 8) {
		x->log.watched_day = get_u64(b.data);
		free(h);
		buf_release(&b);
		return 0;
	}
	if (!rv && (b.len != ROW_LEN || b.data[0] != ROW_VERSION))
		rv = ERR_VERSION;
	if (rv) {
		free(h);
		buf_release(&b);
		return rv;
	}
	c = cursor_of(b.data + 1, b.len - 1);
	memcpy(x->log.key, cursor_bytes(&c, SIGN_PUBLIC_LEN), SIGN_PUBLIC_LEN);
	memcpy(h->cluster, cursor_bytes(&c, 16), 16);
	h->shard = (uint32_t)shard;
	x->log.shards = h->shards = cursor_u32(&c);
	h->size = cursor_u64(&c);
	memcpy(h->root, cursor_bytes(&c, SHA256_LEN), SHA256_LEN);
	h->time_s = cursor_u64(&c);
	map_put(&x->log.heads, 1 + shard, h);
	buf_release(&b);
	return 0;
}

void crypt_log_free(struct crypt *x)
{
	struct keylog_head *h;

	while ((h = map_any(&x->log.heads))) {
		map_del(&x->log.heads, 1 + h->shard);
		free(h);
	}
	map_release(&x->log.heads);
}

int crypt_log_forget(struct crypt *x, struct err *e)
{
	MAP_FOREACH(slot, &x->log.heads)
		crypt_row_put(x, CRYPT_LOG, slot->key - 1, 0, NULL, 0);
	crypt_log_free(x);
	map_init(&x->log.heads);
	x->log.shards = 0;
	MAP_FOREACH(slot, &x->people) {
		struct person *p = slot->val;

		p->refused = true;
		p->heard_day = 0;
	}
	return x->cfg.store->ops->sync(x->cfg.store, e);
}

/* ---- an account's list --------------------------------------------------------------- */

void crypt_log_path(const struct crypt *x, uint64_t account, char *path, size_t size)
{
	const struct keylog_head *h = known(x, account);

	if (x->log.none)
		snprintf(path, size, "/v1/keys/%016" PRIx64, account);
	else
		snprintf(path, size, "/v1/transparency/search?account=%016" PRIx64 "&from=%" PRIu64,
			 account, h ? h->size : 0);
}

/* Heads of another shard have pinned the key and the cluster already. */
static int open_head(const struct crypt *x, const struct directory_search *s,
		     struct keylog_head *head, struct err *e)
{
	const struct keylog_head *any = NULL;
	int rv = keylog_head_open(head, s->head.data, s->head.len,
				  x->log.shards ? x->log.key : s->key, e);

	MAP_FOREACH(slot, &x->log.heads)
		any = slot->val;
	if (!rv && any &&
	    (head->shards != any->shards ||
	     memcmp(head->cluster, any->cluster, sizeof any->cluster)))
		rv = err_set(e, ERR_SIGNATURE, "the server shows the key log of another cluster");
	return rv;
}

static int judge(struct crypt *x, uint64_t account, const struct directory_search *s, struct err *e)
{
	static const uint8_t erased[SHA256_LEN];
	struct keylog_proof proof;
	struct keylog_head head;
	struct keymap_leaf leaf;
	uint8_t hash[SHA256_LEN] = { 0 };
	int rv = open_head(x, s, &head, e);

	if (!rv)
		rv = keylog_proof_get(&proof, s->proof.data, s->proof.len, e);
	if (!rv)
		rv = keylog_check(&proof, &head, known(x, account), account, &leaf, e);
	if (rv)
		return rv;
	if (s->list.len)
		sha256(s->list.data, s->list.len, hash);
	if (memcmp(hash, leaf.epoch ? leaf.list : erased, sizeof hash))
		return err_set(e, ERR_SIGNATURE, "the device list is not the one in the key log");
	if (!x->log.shards)
		memcpy(x->log.key, s->key, sizeof x->log.key);
	pin(x, &head);
	return 0;
}

static void unproven(struct crypt *x, struct person *p, const char *why)
{
	p->flags |= PERSON_UNPROVEN;
	p->refused = false;
	p->absent = !p->has_list; /* groups go on without */
	if (p->has_list)
		crypt_keep_person(x, p);
	crypt_tell(x, CRYPT_EV_ALARM, p->account, why);
}

bool crypt_log_answer(struct crypt *x, struct person *p, unsigned status, const char *body,
		      size_t n)
{
	struct directory_search s = { 0 };
	struct err e = { 0 };

	if (status == 404 && !x->log.shards) {
		x->log.none = true;
		return false;
	}
	if (status != 200)
		err_set(&e, ERR_SIGNATURE, "the server proves its device lists no more");
	else if (directory_search(body, n, &s))
		err_set(&e, ERR_FORMAT, "malformed proof of the key log");
	else
		judge(x, p->account, &s, &e);
	if (e.code) {
		unproven(x, p, e.msg);
	} else {
		bool was = p->flags & PERSON_UNPROVEN;

		p->flags &= (uint8_t)~PERSON_UNPROVEN;
		p->absent = !s.list.len && !p->has_list;
		if (s.list.len)
			crypt_take_list(x, p, s.list.data, s.list.len);
		if (was && p->has_list)
			crypt_keep_person(x, p);
		if (p->account == x->cfg.account)
			watched(x);
	}
	directory_search_release(&s);
	return true;
}

/* Somebody who got hold of the account shows by a list that no device of it made. */
void crypt_log_watch(struct crypt *x)
{
	if (x->published && x->log.watched_day != crypt_now_ms(x) / DAY_MS)
		crypt_look_up(x, x->cfg.account);
}

/* ---- what others see of it ------------------------------------------------------------ */

void crypt_log_tell(const struct crypt *x, uint64_t to, struct content *c)
{
	const struct keylog_head *h = group_is(to) ? NULL : known(x, to);

	if (!h || !h->size || content_class(c->kind) != 1)
		return;
	c->head_size = h->size;
	memcpy(c->head_root, h->root, sizeof c->head_root);
}

static void compared(struct crypt *x, struct person *p, bool one)
{
	p->want_growth = false;
	if (!one)
		unproven(x, p,
			 x->log.none ?
				 "the server shows them a key log, and says here that it has none" :
				 "the server shows them another key log than this device");
	/* Who has caught up waits for this too. */
	crypt_tell(x, CRYPT_EV_OPENED, p->account, NULL);
}

/* Once a day is enough: a log that has parted never comes together again. */
void crypt_log_heard(struct crypt *x, struct person *p, const struct content *c)
{
	const struct keylog_head *h = known(x, x->cfg.account);
	uint64_t day = crypt_now_ms(x) / DAY_MS;

	if (!c->head_size || c->head_size > TLOG_SIZE_MAX || p->account == x->cfg.account ||
	    p->want_growth || p->heard_day == day)
		return;
	if (!h)
		crypt_look_up(x, x->cfg.account);
	x->log.none = false; /* they see one: it may be new */
	p->heard_day = day;
	p->heard_size = c->head_size;
	memcpy(p->heard_root, c->head_root, sizeof p->heard_root);
	p->want_growth = true;
}

bool crypt_log_due(struct crypt *x, struct person *p)
{
	const struct keylog_head *h = known(x, x->cfg.account);
	const struct person *me = crypt_find(x, x->cfg.account);

	if (!p->want_growth)
		return false;
	if (h && h->size != p->heard_size)
		return true;
	if (h)
		compared(x, p, memcmp(h->root, p->heard_root, sizeof h->root) == 0);
	else if (!me || !me->want_list)
		compared(x, p, !x->log.none); /* else our own list is not proved: that was told */
	return false;
}

void crypt_log_growth_path(const struct crypt *x, const struct person *p, char *path, size_t size)
{
	const struct keylog_head *h = known(x, x->cfg.account);
	bool newer = p->heard_size > h->size;

	snprintf(path, size, "/v1/transparency/consistency?shard=%u&from=%" PRIu64 "&to=%" PRIu64,
		 h->shard, newer ? h->size : p->heard_size, newer ? p->heard_size : h->size);
}

void crypt_log_grown(struct crypt *x, struct person *p, unsigned status, const char *body, size_t n)
{
	const struct keylog_head *h = known(x, x->cfg.account);
	tlog_hash hashes[TLOG_PROOF_MAX];
	unsigned count = 0;
	bool one;

	if (!h || (status != 200 && status != 404)) {
		p->heard_day = 0; /* the next message asks again */
		one = true;
	} else if (status == 404 || directory_growth(body, n, hashes, &count)) {
		one = false;
	} else if (p->heard_size > h->size) {
		one = tlog_extends(h->size, h->root, p->heard_size, p->heard_root, hashes, count);
	} else {
		one = tlog_extends(p->heard_size, p->heard_root, h->size, h->root, hashes, count);
	}
	compared(x, p, one);
}
