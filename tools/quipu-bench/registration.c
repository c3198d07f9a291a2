/* Steps of a crew, as each one waits for the one before:
 *
 *	register_one   number -> verification -> code -> account, device 1
 *	equip_one      keys published; offer -> let in -> longer list -> grant, for the rest
 */
#include "tools/quipu-bench/registration.h"
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/crypto/hash.h"
#include "base/map.h"
#include "client/messenger/messenger.h"
#include "client/e2ee/linking.h"
#include "tools/quipu-bench/worker_pool.h"
#include "tools/lib/admin_client.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define SERVERS 16
#define PATIENCE_MS 30000 /* for a code, for keys to be published */
#define TOKEN_S (7 * 86400)
#define NUMBERS 10000000 /* +46 70 and seven digits */

/* ---- codes, as the servers' logs have them -------------------------------- */

struct carrier {
	pthread_mutex_t lock;
	char *path[SERVERS];
	long at[SERVERS]; /* read up to here */
	unsigned n;
	struct map codes; /* digits of the number -> code + 1 */
};

static void carrier_read(struct carrier *c, unsigned i)
{
	FILE *f = fopen(c->path[i], "re");
	uint64_t number;
	char line[512];
	unsigned code;

	if (!f)
		return; /* that node has sent none */
	fseek(f, c->at[i], SEEK_SET);
	while (fgets(line, sizeof line, f) && strchr(line, '\n')) {
		if (sscanf(line, "{\"to\":\"+%" SCNu64 "\",\"code\":\"%u\"", &number, &code) == 2)
			map_put(&c->codes, number, (void *)(uintptr_t)(code + 1));
		c->at[i] = ftell(f);
	}
	fclose(f);
}

static int carrier_code(struct carrier *c, uint64_t number, char code[7], struct err *e)
{
	unsigned i, ms;

	for (ms = 0; ms < PATIENCE_MS; ms += 2) {
		void *v;

		pthread_mutex_lock(&c->lock);
		for (i = 0; i < c->n && !map_get(&c->codes, number); i++)
			carrier_read(c, i);
		v = map_get(&c->codes, number);
		pthread_mutex_unlock(&c->lock);
		if (v) {
			snprintf(code, 7, "%06u", (unsigned)(uintptr_t)v - 1);
			return 0;
		}
		usleep(2000);
	}
	return err_set(e, ERR_TIMEOUT,
		       "no code for +%" PRIu64 " in any sms.log: is "
		       "registration.provider = log?",
		       number);
}

/* ---- an account ----------------------------------------------------------- */

struct desk {
	pthread_mutex_t lock;
	struct admin_client *admin;
};

struct all {
	const struct join_config *cfg;
	struct home *homes;
	size_t *first;	      /* home of each account's first device */
	struct identity *ids; /* of these, until their stores have them */
	struct carrier carrier;
	struct desk desks[SERVERS]; /* an operator at each server, for all */
	unsigned n_desks;
	uint64_t number; /* the first one */
	atomic_size_t devices;
};

static int operator_token(struct hand *w, struct home *h)
{
	struct all *a = w->arg;
	struct desk *d = &a->desks[w->number % a->n_desks];
	char id[17], name[ADMIN_NAME_MAX];
	json_t *o;
	int rv;

	snprintf(id, sizeof id, "%016" PRIx64, h->account);
	pthread_mutex_lock(&d->lock);
	rv = admin_client_call(d->admin,
			       json_pack("{s:s,s:s,s:i,s:i}", "command", "token", "account", id,
					 "device", (int)h->device, "ttl", TOKEN_S),
			       &o, name, &w->err);
	pthread_mutex_unlock(&d->lock);
	if (!rv) {
		h->token = xstrdup(json_text(o, "token"));
		json_decref(o);
	}
	return rv;
}

static int register_one(struct hand *w, size_t account)
{
	struct all *a = w->arg;
	struct home *h = &a->homes[a->first[account]];
	struct identity *id = &a->ids[account];
	uint64_t number = 46700000000u + (a->number + account) % NUMBERS;
	uint8_t refresh[32], hash[SHA256_LEN];
	char text[32], path[1024], code[7];
	json_t *start, *o;
	int rv = -1;

	snprintf(text, sizeof text, "+%" PRIu64, number);
	start = hand_ask(w, "POST", "/v1/verification", NULL, json_pack("{s:s}", "number", text));
	if (!start)
		return -1;
	snprintf(path, sizeof path, "/v1/verification/%s/code", json_text(start, "id"));
	o = hand_ask(w, "POST", path, NULL, json_pack("{s:s}", "locale", "en"));
	json_decref(o);
	if (!o || carrier_code(&a->carrier, number, code, &w->err))
		goto out;
	o = hand_ask(w, "PUT", path, NULL, json_pack("{s:s}", "code", code));
	json_decref(o);
	if (!o)
		goto out;
	identity_make(id, SUITES_ALL, &rand_real);
	rand_fill(&rand_real, refresh, sizeof refresh);
	sha256(refresh, sizeof refresh, hash);
	o = hand_ask(w, "POST", "/v1/accounts", NULL,
		     json_pack("{s:s,s:o,s:o,s:o}", "verification", json_text(start, "id"),
			       "identity", json_bytes(id->ik.public, PRIM_KEY), "auth_key",
			       json_bytes(id->auth.public, PRIM_KEY), "refresh",
			       json_bytes(hash, sizeof hash)));
	if (!o)
		goto out;
	h->account = strtoull(json_text(o, "account"), NULL, 16);
	h->device = (uint32_t)json_integer_value(json_object_get(o, "device"));
	json_decref(o);
	rv = operator_token(w, h);
out:
	json_decref(start);
	return rv;
}

/* ---- its devices ---------------------------------------------------------- */

static struct crypt_config config_of(const struct all *a, struct home *h)
{
	return (struct crypt_config){
		.account = h->account,
		.device = h->device,
		.vault = a->cfg->vault,
		.store = &h->mem.store,
		.clock = &clock_real,
		.rand = &rand_real,
	};
}

/* All that the device wants to tell the directory. */
static int publish(struct hand *w, struct crypt *x, const struct home *h)
{
	struct request r;
	unsigned ms = 0;

	while (ms < PATIENCE_MS) {
		if (crypt_wants(x, &r)) {
			r.token = h->token;
			hand_call(w, &r);
			crypt_answer(x, w->status, (const char *)w->body.data, w->body.len,
				     w->retry_s);
		} else if (crypt_ready(x)) {
			return 0;
		} else {
			usleep(10000);
			ms += 10;
		}
	}
	return err_set(&w->err, ERR_TIMEOUT,
		       "device %u of %016" PRIx64 " could not publish its "
		       "keys: status %u",
		       h->device, h->account, w->status);
}

struct newcomer {
	struct identity id;
	struct linking_offer offer;
	struct linking_code code;
	uint8_t seed[LINKING_KEM_SEED];
	char path[64];
};

static int offer(struct hand *w, struct newcomer *n)
{
	uint8_t refresh[32], hash[SHA256_LEN];
	struct buf id = BUF_INIT;
	const char *s;
	json_t *o;
	bool good;

	identity_make(&n->id, SUITES_ALL, &rand_real);
	linking_start(&n->offer, n->seed, &rand_real);
	memcpy(n->offer.ik, n->id.ik.public, PRIM_KEY);
	memcpy(n->offer.auth, n->id.auth.public, PRIM_KEY);
	rand_fill(&rand_real, refresh, sizeof refresh);
	sha256(refresh, sizeof refresh, hash);
	o = hand_ask(w, "POST", "/v1/devices/link", NULL,
		     json_pack("{s:o,s:o,s:o,s:o}", "xwing",
			       json_bytes(n->offer.kem, sizeof n->offer.kem), "identity",
			       json_bytes(n->offer.ik, PRIM_KEY), "auth_key",
			       json_bytes(n->offer.auth, PRIM_KEY), "refresh",
			       json_bytes(hash, sizeof hash)));
	s = json_text(o, "id");
	good = o && base64url_get(&id, s, strlen(s)) && id.len == LINKING_ID;
	if (good) {
		memcpy(n->offer.id, id.data, LINKING_ID);
		snprintf(n->path, sizeof n->path, "/v1/devices/link/%s", s);
		linking_code_of(&n->code, &n->offer);
	}
	buf_release(&id);
	json_decref(o);
	return good ? 0 : -1;
}

static json_t *put_signed(struct hand *w, const struct crypt *x, const char *path,
			  const char *token, json_t *body)
{
	json_t *response;

	w->signer = crypt_identity(x);
	response = hand_ask(w, "PUT", path, token, body);
	w->signer = NULL;
	return response;
}

/* The first device lets it in: its number, the longer list, the grant for its eyes. */
static int let_in(struct hand *w, struct crypt *x, const struct home *first,
		  const struct newcomer *n, uint32_t *device)
{
	struct linking_grant g = { .account = first->account };
	struct buf list = BUF_INIT, sealed = BUF_INIT;
	char digits[LINKING_DIGITS + 1];
	uint8_t proof[SIGN_LEN];
	struct crypt_person me;
	json_t *o = put_signed(w, x, n->path, first->token, json_object());
	int rv;

	if (!o)
		return -1;
	*device = (uint32_t)json_integer_value(json_object_get(o, "device"));
	json_decref(o);
	crypt_person(x, first->account, &me);
	devlist_prove(proof, first->account, me.aik, n->offer.auth, &n->id.ik);
	rv = crypt_list_device(x, *device, n->offer.ik, n->offer.auth, proof, &w->err);
	if (!rv)
		rv = publish(w, x, first);
	crypt_own_list(x, &list);
	memcpy(g.aik, me.aik, sizeof g.aik);
	g.list = span_of(list.data, list.len);
	crypt_state_key(x, g.state_key);
	if (!rv)
		rv = linking_seal(&n->offer, &n->code, &g, &rand_real, &sealed, digits, &w->err);
	if (!rv) {
		o = put_signed(w, x, n->path, first->token,
			       json_pack("{s:o}", "sealed", json_bytes(sealed.data, sealed.len)));
		rv = o ? 0 : -1;
		json_decref(o);
	}
	buf_release(&list);
	buf_release(&sealed);
	return rv;
}

/* What was sealed for it is what it begins with. */
static int move_in(struct hand *w, struct newcomer *n, struct home *h)
{
	struct buf sealed = BUF_INIT, clear = BUF_INIT;
	char digits[LINKING_DIGITS + 1];
	struct linking_grant g;
	struct crypt_config cfg;
	json_t *o = hand_ask(w, "GET", n->path, NULL, NULL);
	const char *s = json_text(o, "sealed");
	int rv = o ? 0 : -1;

	if (!rv && !base64url_get(&sealed, s, strlen(s)))
		rv = err_set(&w->err, ERR_FORMAT, "a grant that is none");
	if (!rv)
		rv = linking_open(&n->offer, n->seed, sealed.data, sealed.len, &clear, &g, digits,
				  &w->err);
	if (!rv) {
		const struct crypt_grant grant = { .list = g.list.p,
						   .list_len = g.list.n,
						   .state_key = g.state_key };

		cfg = config_of(w->arg, h);
		rv = crypt_adopt(&cfg, &n->id, &grant, &w->err);
	}
	json_decref(o);
	buf_release(&sealed);
	prim_wipe_buf(&clear);
	return rv;
}

static int link_one(struct hand *w, struct crypt *x, const struct home *first, struct home *h)
{
	struct newcomer *n = xcalloc(1, sizeof *n);
	struct crypt_config cfg;
	struct crypt *own = NULL;
	int rv = offer(w, n);

	if (!rv)
		rv = let_in(w, x, first, n, &h->device);
	h->account = first->account;
	if (!rv)
		rv = move_in(w, n, h);
	if (!rv)
		rv = operator_token(w, h);
	if (!rv) {
		cfg = config_of(w->arg, h);
		rv = crypt_open(&own, &cfg, &w->err);
	}
	if (!rv)
		rv = publish(w, own, h);
	crypt_free(own);
	identity_release(&n->id);
	prim_wipe(n, sizeof *n);
	free(n);
	return rv;
}

static int equip_one(struct hand *w, size_t account)
{
	struct all *a = w->arg;
	struct home *first = &a->homes[a->first[account]];
	struct crypt_config cfg = config_of(a, first);
	struct crypt *x = NULL;
	unsigned i;
	int rv = crypt_adopt(&cfg, &a->ids[account], NULL, &w->err);

	identity_release(&a->ids[account]);
	if (!rv)
		rv = crypt_open(&x, &cfg, &w->err);
	if (!rv)
		rv = publish(w, x, first);
	atomic_fetch_add(&a->devices, 1);
	for (i = 1; !rv && i < a->cfg->devices[account]; i++) {
		rv = link_one(w, x, first, first + i);
		atomic_fetch_add(&a->devices, 1);
	}
	crypt_free(x);
	return rv;
}

/* ---- all of them ---------------------------------------------------------- */

static void on_turn(void *arg, size_t done)
{
	struct all *a = arg;

	if (a->cfg->progress)
		a->cfg->progress(a->cfg->arg, done, atomic_load(&a->devices));
}

/* An operator and a carrier at each server. */
static int open_servers(struct all *a, struct err *e)
{
	char *copy = xstrdup(a->cfg->admins), *save, *t;
	int rv = 0;

	for (t = strtok_r(copy, ",", &save); t && !rv && a->n_desks < SERVERS;
	     t = strtok_r(NULL, ",", &save)) {
		const char *slash = strrchr(t, '/');
		struct desk *d = &a->desks[a->n_desks++];

		a->carrier.path[a->carrier.n++] = xasprintf("%.*ssms.log",
							    slash ? (int)(slash + 1 - t) : 0, t);
		pthread_mutex_init(&d->lock, NULL);
		rv = admin_client_open(&d->admin, t, e);
	}
	free(copy);
	return rv;
}

int join_people(const struct join_config *cfg, struct home *homes, struct join_figures *f,
		struct err *e)
{
	struct all *a = xcalloc(1, sizeof *a);
	struct crew *crew = NULL;
	size_t i, n = 0;
	int rv;

	prim_init();
	a->cfg = cfg;
	a->homes = homes;
	a->first = xcalloc(cfg->accounts, sizeof *a->first);
	a->ids = xcalloc(cfg->accounts, sizeof *a->ids);
	a->number = rand_below(&rand_real, NUMBERS);
	pthread_mutex_init(&a->carrier.lock, NULL);
	map_init(&a->carrier.codes);
	for (i = 0; i < cfg->accounts; i++) {
		unsigned k;

		a->first[i] = n;
		for (k = 0; k < cfg->devices[i]; k++)
			store_mem_init(&homes[n++].mem);
	}
	rv = open_servers(a, e);
	if (!rv)
		rv = crew_open(&crew, cfg->gateways, a, e);
	if (!rv)
		rv = crew_run(crew, cfg->accounts, register_one, on_turn, &f->register_s, e);
	if (!rv)
		rv = crew_run(crew, cfg->accounts, equip_one, on_turn, &f->devices_s, e);
	f->accounts = cfg->accounts;
	f->linked = n - cfg->accounts;
	crew_close(crew);
	for (i = 0; i < a->n_desks; i++) {
		admin_client_free(a->desks[i].admin);
		free(a->carrier.path[i]);
	}
	map_release(&a->carrier.codes);
	free(a->first);
	free(a->ids);
	free(a);
	return rv;
}

void home_release(struct home *h)
{
	free(h->token);
	store_mem_release(&h->mem);
}
