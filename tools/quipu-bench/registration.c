/* Registers accounts on a worker pool, in two phases. register_account() verifies a phone
 * number and creates the account with its primary device. set_up_devices() then publishes that
 * device's keys and links the other devices. */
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
#define TIMEOUT_MS 30000 /* for an SMS code, or for keys to be published */
#define TOKEN_LIFETIME_S (7 * 86400)
#define NUMBERS 10000000 /* numbers are +46 70 followed by seven digits */

/* ---- Reading verification codes from the servers' SMS logs ------------------------------- */

struct sms_logs {
	pthread_mutex_t lock;
	char *path[SERVERS];
	long offset[SERVERS]; /* bytes already read from each log */
	unsigned n;
	struct map codes; /* phone number -> code + 1 */
};

static void read_sms_log(struct sms_logs *logs, unsigned i)
{
	FILE *f = fopen(logs->path[i], "re");
	uint64_t number;
	char line[512];
	unsigned code;

	if (!f)
		return; /* this node has not sent a code yet */
	fseek(f, logs->offset[i], SEEK_SET);
	while (fgets(line, sizeof line, f) && strchr(line, '\n')) {
		if (sscanf(line, "{\"to\":\"+%" SCNu64 "\",\"code\":\"%u\"", &number, &code) == 2)
			map_put(&logs->codes, number, (void *)(uintptr_t)(code + 1));
		logs->offset[i] = ftell(f);
	}
	fclose(f);
}

static int wait_for_code(struct sms_logs *logs, uint64_t number, char code[7], struct err *e)
{
	unsigned i, ms;

	for (ms = 0; ms < TIMEOUT_MS; ms += 2) {
		void *v;

		pthread_mutex_lock(&logs->lock);
		for (i = 0; i < logs->n && !map_get(&logs->codes, number); i++)
			read_sms_log(logs, i);
		v = map_get(&logs->codes, number);
		pthread_mutex_unlock(&logs->lock);
		if (v) {
			snprintf(code, 7, "%06u", (unsigned)(uintptr_t)v - 1);
			return 0;
		}
		usleep(2000);
	}
	return err_set(e, ERR_TIMEOUT,
		       "no verification code for +%" PRIu64 " appeared in any sms.log; "
		       "the servers need registration.provider = log",
		       number);
}

/* ---- Accounts ---------------------------------------------------------------------------- */

struct admin_conn {
	pthread_mutex_t lock;
	struct admin_client *admin;
};

struct registration_run {
	const struct registration_config *cfg;
	struct registered_device *registered;
	size_t *primary;	     /* index of each account's primary device */
	struct device_identity *ids; /* primary device keys, held between the two phases */
	struct sms_logs sms;
	struct admin_conn admins[SERVERS]; /* one per server, shared by the workers */
	unsigned n_admins;
	uint64_t number; /* offset of the first phone number */
	atomic_size_t devices;
};

static int issue_token(struct rest_worker *w, struct registered_device *dev)
{
	struct registration_run *run = w->arg;
	struct admin_conn *conn = &run->admins[w->index % run->n_admins];
	char id[17], name[ADMIN_NAME_MAX];
	json_t *o;
	int rv;

	snprintf(id, sizeof id, "%016" PRIx64, dev->account);
	pthread_mutex_lock(&conn->lock);
	rv = admin_client_call(conn->admin,
			       json_pack("{s:s,s:s,s:i,s:i}", "command", "token", "account", id,
					 "device", (int)dev->device, "ttl", TOKEN_LIFETIME_S),
			       &o, name, &w->err);
	pthread_mutex_unlock(&conn->lock);
	if (!rv) {
		dev->token = xstrdup(json_text(o, "token"));
		json_decref(o);
	}
	return rv;
}

static int register_account(struct rest_worker *w, size_t account)
{
	struct registration_run *run = w->arg;
	struct registered_device *dev = &run->registered[run->primary[account]];
	struct device_identity *id = &run->ids[account];
	uint64_t number = 46700000000u + (run->number + account) % NUMBERS;
	uint8_t refresh[32], hash[SHA256_LEN];
	char text[32], path[1024], code[7];
	json_t *start, *o;
	int rv = -1;

	snprintf(text, sizeof text, "+%" PRIu64, number);
	start = worker_request_json(w, "POST", "/v1/verification", NULL,
				    json_pack("{s:s}", "number", text));
	if (!start)
		return -1;
	snprintf(path, sizeof path, "/v1/verification/%s/code", json_text(start, "id"));
	o = worker_request_json(w, "POST", path, NULL, json_pack("{s:s}", "locale", "en"));
	json_decref(o);
	if (!o || wait_for_code(&run->sms, number, code, &w->err))
		goto out;
	o = worker_request_json(w, "PUT", path, NULL, json_pack("{s:s}", "code", code));
	json_decref(o);
	if (!o)
		goto out;
	identity_generate(id, SUITES_ALL, &rand_real);
	rand_fill(&rand_real, refresh, sizeof refresh);
	sha256(refresh, sizeof refresh, hash);
	o = worker_request_json(w, "POST", "/v1/accounts", NULL,
				json_pack("{s:s,s:o,s:o,s:o}", "verification",
					  json_text(start, "id"), "identity",
					  json_bytes(id->ik.public, PRIM_KEY), "auth_key",
					  json_bytes(id->auth.public, PRIM_KEY), "refresh",
					  json_bytes(hash, sizeof hash)));
	if (!o)
		goto out;
	dev->account = strtoull(json_text(o, "account"), NULL, 16);
	dev->device = (uint32_t)json_integer_value(json_object_get(o, "device"));
	json_decref(o);
	rv = issue_token(w, dev);
out:
	json_decref(start);
	return rv;
}

/* ---- Devices ----------------------------------------------------------------------------- */

static struct messenger_config make_config(const struct registration_run *run,
					   struct registered_device *dev)
{
	return (struct messenger_config){
		.account = dev->account,
		.device = dev->device,
		.vault = run->cfg->vault,
		.store = &dev->mem.store,
		.clock = &clock_real,
		.rand = &rand_real,
	};
}

/* Performs the device's key directory requests until its keys are published. */
static int publish_keys(struct rest_worker *w, struct messenger *messenger,
			const struct registered_device *dev)
{
	struct client_request r;
	unsigned ms = 0;

	while (ms < TIMEOUT_MS) {
		if (messenger_next_request(messenger, &r)) {
			r.token = dev->token;
			worker_request(w, &r);
			messenger_on_response(messenger, w->status, (const char *)w->body.data,
					      w->body.len, w->retry_s);
		} else if (messenger_ready(messenger)) {
			return 0;
		} else {
			usleep(10000);
			ms += 10;
		}
	}
	return err_set(&w->err, ERR_TIMEOUT,
		       "device %u of %016" PRIx64 " could not publish its "
		       "keys: status %u",
		       dev->device, dev->account, w->status);
}

struct new_device {
	struct device_identity id;
	struct linking_request request;
	struct linking_code code;
	uint8_t seed[LINKING_KEM_SEED];
	char path[64];
};

static int post_link_request(struct rest_worker *w, struct new_device *new_dev)
{
	uint8_t refresh[32], hash[SHA256_LEN];
	struct buf id = BUF_INIT;
	const char *s;
	json_t *o;
	bool ok;

	identity_generate(&new_dev->id, SUITES_ALL, &rand_real);
	linking_start(&new_dev->request, new_dev->seed, &rand_real);
	memcpy(new_dev->request.ik, new_dev->id.ik.public, PRIM_KEY);
	memcpy(new_dev->request.auth, new_dev->id.auth.public, PRIM_KEY);
	rand_fill(&rand_real, refresh, sizeof refresh);
	sha256(refresh, sizeof refresh, hash);
	o = worker_request_json(
		w, "POST", "/v1/devices/link", NULL,
		json_pack("{s:o,s:o,s:o,s:o}", "xwing",
			  json_bytes(new_dev->request.kem, sizeof new_dev->request.kem), "identity",
			  json_bytes(new_dev->request.ik, PRIM_KEY), "auth_key",
			  json_bytes(new_dev->request.auth, PRIM_KEY), "refresh",
			  json_bytes(hash, sizeof hash)));
	s = json_text(o, "id");
	ok = o && base64url_get(&id, s, strlen(s)) && id.len == LINKING_ID;
	if (ok) {
		memcpy(new_dev->request.id, id.data, LINKING_ID);
		snprintf(new_dev->path, sizeof new_dev->path, "/v1/devices/link/%s", s);
		linking_code_from_request(&new_dev->code, &new_dev->request);
	}
	buf_release(&id);
	json_decref(o);
	return ok ? 0 : -1;
}

static json_t *put_signed(struct rest_worker *w, const struct messenger *messenger,
			  const char *path, const char *token, json_t *body)
{
	json_t *response;

	w->signer = messenger_identity(messenger);
	response = worker_request_json(w, "PUT", path, token, body);
	w->signer = NULL;
	return response;
}

/* On the primary device: approves the link request, publishes the extended device list and
 * uploads the encrypted grant. */
static int approve_device(struct rest_worker *w, struct messenger *messenger,
			  const struct registered_device *primary, const struct new_device *new_dev,
			  uint32_t *device)
{
	struct linking_grant g = { .account = primary->account };
	struct buf list = BUF_INIT, sealed = BUF_INIT;
	char digits[LINKING_DIGITS + 1];
	uint8_t proof[SIGN_LEN];
	struct messenger_contact_info me;
	json_t *o = put_signed(w, messenger, new_dev->path, primary->token, json_object());
	int rv;

	if (!o)
		return -1;
	*device = (uint32_t)json_integer_value(json_object_get(o, "device"));
	json_decref(o);
	messenger_get_contact(messenger, primary->account, &me);
	devlist_prove(proof, primary->account, me.aik, new_dev->request.auth, &new_dev->id.ik);
	rv = messenger_add_device(messenger, *device, new_dev->request.ik, new_dev->request.auth,
				  proof, &w->err);
	if (!rv)
		rv = publish_keys(w, messenger, primary);
	messenger_encode_own_list(messenger, &list);
	memcpy(g.aik, me.aik, sizeof g.aik);
	g.list = span_of(list.data, list.len);
	messenger_state_key(messenger, g.state_key);
	if (!rv)
		rv = linking_encrypt_grant(&new_dev->request, &new_dev->code, &g, &rand_real,
					   &sealed, digits, &w->err);
	if (!rv) {
		o = put_signed(w, messenger, new_dev->path, primary->token,
			       json_pack("{s:o}", "sealed", json_bytes(sealed.data, sealed.len)));
		rv = o ? 0 : -1;
		json_decref(o);
	}
	buf_release(&list);
	buf_release(&sealed);
	return rv;
}

/* On the new device: fetches and decrypts the grant, and initializes the store from it. */
static int accept_grant(struct rest_worker *w, struct new_device *new_dev,
			struct registered_device *dev)
{
	struct buf sealed = BUF_INIT, plaintext = BUF_INIT;
	char digits[LINKING_DIGITS + 1];
	struct linking_grant g;
	struct messenger_config cfg;
	json_t *o = worker_request_json(w, "GET", new_dev->path, NULL, NULL);
	const char *s = json_text(o, "sealed");
	int rv = o ? 0 : -1;

	if (!rv && !base64url_get(&sealed, s, strlen(s)))
		rv = err_set(&w->err, ERR_FORMAT, "cannot link device: the grant is not base64url");
	if (!rv)
		rv = linking_decrypt_grant(&new_dev->request, new_dev->seed, sealed.data,
					   sealed.len, &plaintext, &g, digits, &w->err);
	if (!rv) {
		const struct messenger_grant grant = { .list = g.list.p,
						       .list_len = g.list.n,
						       .state_key = g.state_key };

		cfg = make_config(w->arg, dev);
		rv = messenger_import_identity(&cfg, &new_dev->id, &grant, &w->err);
	}
	json_decref(o);
	buf_release(&sealed);
	prim_wipe_buf(&plaintext);
	return rv;
}

static int link_device(struct rest_worker *w, struct messenger *messenger,
		       const struct registered_device *primary, struct registered_device *dev)
{
	struct new_device *new_dev = xcalloc(1, sizeof *new_dev);
	struct messenger_config cfg;
	struct messenger *linked = NULL;
	int rv = post_link_request(w, new_dev);

	if (!rv)
		rv = approve_device(w, messenger, primary, new_dev, &dev->device);
	dev->account = primary->account;
	if (!rv)
		rv = accept_grant(w, new_dev, dev);
	if (!rv)
		rv = issue_token(w, dev);
	if (!rv) {
		cfg = make_config(w->arg, dev);
		rv = messenger_open(&linked, &cfg, &w->err);
	}
	if (!rv)
		rv = publish_keys(w, linked, dev);
	messenger_free(linked);
	identity_release(&new_dev->id);
	prim_wipe(new_dev, sizeof *new_dev);
	free(new_dev);
	return rv;
}

static int set_up_devices(struct rest_worker *w, size_t account)
{
	struct registration_run *run = w->arg;
	struct registered_device *primary = &run->registered[run->primary[account]];
	struct messenger_config cfg = make_config(run, primary);
	struct messenger *messenger = NULL;
	unsigned i;
	int rv = messenger_import_identity(&cfg, &run->ids[account], NULL, &w->err);

	identity_release(&run->ids[account]);
	if (!rv)
		rv = messenger_open(&messenger, &cfg, &w->err);
	if (!rv)
		rv = publish_keys(w, messenger, primary);
	atomic_fetch_add(&run->devices, 1);
	for (i = 1; !rv && i < run->cfg->devices[account]; i++) {
		rv = link_device(w, messenger, primary, primary + i);
		atomic_fetch_add(&run->devices, 1);
	}
	messenger_free(messenger);
	return rv;
}

/* ---- Entry points ------------------------------------------------------------------------ */

static void on_progress(void *arg, size_t done)
{
	struct registration_run *run = arg;

	if (run->cfg->progress)
		run->cfg->progress(run->cfg->arg, done, atomic_load(&run->devices));
}

/* Connects to each server's admin socket and locates its SMS log. */
static int open_servers(struct registration_run *run, struct err *e)
{
	char *copy = xstrdup(run->cfg->admins), *save, *t;
	int rv = 0;

	for (t = strtok_r(copy, ",", &save); t && !rv && run->n_admins < SERVERS;
	     t = strtok_r(NULL, ",", &save)) {
		const char *slash = strrchr(t, '/');
		struct admin_conn *conn = &run->admins[run->n_admins++];

		run->sms.path[run->sms.n++] = xasprintf("%.*ssms.log",
							slash ? (int)(slash + 1 - t) : 0, t);
		pthread_mutex_init(&conn->lock, NULL);
		rv = admin_client_open(&conn->admin, t, e);
	}
	free(copy);
	return rv;
}

int register_accounts(const struct registration_config *cfg, struct registered_device *registered,
		      struct registration_stats *stats, struct err *e)
{
	struct registration_run *run = xcalloc(1, sizeof *run);
	struct worker_pool *pool = NULL;
	size_t i, n = 0;
	int rv;

	prim_init();
	run->cfg = cfg;
	run->registered = registered;
	run->primary = xcalloc(cfg->accounts, sizeof *run->primary);
	run->ids = xcalloc(cfg->accounts, sizeof *run->ids);
	run->number = rand_below(&rand_real, NUMBERS);
	pthread_mutex_init(&run->sms.lock, NULL);
	map_init(&run->sms.codes);
	for (i = 0; i < cfg->accounts; i++) {
		unsigned k;

		run->primary[i] = n;
		for (k = 0; k < cfg->devices[i]; k++)
			store_mem_init(&registered[n++].mem);
	}
	rv = open_servers(run, e);
	if (!rv)
		rv = worker_pool_open(&pool, cfg->gateways, run, e);
	if (!rv)
		rv = worker_pool_run(pool, cfg->accounts, register_account, on_progress,
				     &stats->register_s, e);
	if (!rv)
		rv = worker_pool_run(pool, cfg->accounts, set_up_devices, on_progress,
				     &stats->devices_s, e);
	stats->accounts = cfg->accounts;
	stats->linked = n - cfg->accounts;
	worker_pool_close(pool);
	for (i = 0; i < run->n_admins; i++) {
		admin_client_free(run->admins[i].admin);
		free(run->sms.path[i]);
	}
	map_release(&run->sms.codes);
	free(run->primary);
	free(run->ids);
	free(run);
	return rv;
}

void registered_device_release(struct registered_device *dev)
{
	free(dev->token);
	store_mem_release(&dev->mem);
}
