/* media: files up and down, the same ones at a real nginx in turn, on the same disk: it
 * writes what comes and sends it by sendfile(), without a digest, a sync or a log.
 *
 *	large    one file of --messages MiB
 *	eight    eight at once of 64 MiB each
 *	memory   --connections uploads that are all under way: what one costs
 *
 * An upload is over when the object is final, so its bytes are on the disk.  Nginx answers
 * when the page cache has them; `synced` counts an fdatasync besides. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/crypto/hash.h"
#include "tools/quipu-bench/http_client.h"
#include "tools/quipu-bench/bench.h"
#include "tools/quipu-bench/external.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#define AT_ONCE 8
#define EIGHT_MIB 64
#define LARGE_MIB 1024
#define ROUNDS 3
#define PIECE (256u << 10) /* of a write */
#define ACTIVE 200
#define ACTIVE_MS 5000
#define SIP (16u << 10) /* what each of them sends at a time */

enum what { UP_NGINX, UP, DOWN_NGINX, DOWN, KINDS };

struct media {
	const struct options *o;
	struct servers v, n; /* n: nginx, as if it were one */
	struct beside nginx;
	char gateway[64];
	struct user users[AT_ONCE];
	uint8_t *pool;
	uint64_t size;	 /* of each file */
	char digest[64]; /* as tus wants it */
};

/* One file, in one direction. */
struct carry {
	struct media *m;
	enum what what;
	unsigned no;
	char path[100]; /* of the finished object */
	pthread_t thread;
	struct err err;
};

/* ---- a file's way --------------------------------------------------------------------- */

static size_t piece(const struct media *m, uint64_t at)
{
	return m->size - at < PIECE ? (size_t)(m->size - at) : PIECE;
}

static void content(struct media *m, uint64_t size)
{
	struct digest *d = digest_new(DIGEST_SHA256);
	struct buf text = BUF_INIT;
	uint8_t hash[DIGEST_LEN];
	uint64_t at;

	m->size = size;
	for (at = 0; at < size; at += PIECE)
		digest_put(d, m->pool + at % POOL_BYTES, piece(m, at));
	digest_end(d, hash);
	base64_put(&text, hash, SHA256_LEN);
	snprintf(m->digest, sizeof m->digest, "%.*s", (int)text.len, (const char *)text.data);
	buf_release(&text);
}

static int body(const struct media *m, struct ask *a, struct err *e)
{
	uint64_t at;
	int rv = 0;

	for (at = 0; at < m->size && !rv; at += PIECE)
		rv = ask_put(a, m->pool + at % POOL_BYTES, piece(m, at), e);
	return rv ? rv : ask_answer(a, e);
}

static int want(const struct ask *a, int status, struct err *e)
{
	return a->status == status ?
		       0 :
		       err_set(e, ERR_UNAVAILABLE, "%s: not %d but %.300s", a->host, status, a->in);
}

static void fields(char *out, size_t size, const struct user *u, const char *more)
{
	snprintf(out, size, "Authorization: Bearer %s\r\nTus-Resumable: 1.0.0\r\n%s", u->token,
		 more);
}

/* Its row, and where it is. */
static int create(const struct media *m, struct ask *a, const struct user *u, char *path,
		  size_t path_size, struct err *e)
{
	char own[200], head[1000];
	int rv;

	snprintf(own, sizeof own,
		 "Upload-Length: %" PRIu64 "\r\n"
		 "Upload-Metadata: digest %s\r\n",
		 m->size, m->digest);
	fields(head, sizeof head, u, own);
	rv = ask(a, "POST", "/v1/media", head, NULL, 0, e);
	if (!rv)
		ask_field(a, "Location", path, path_size);
	return rv;
}

static int patch(const struct media *m, struct ask *a, const struct user *u, const char *path,
		 struct err *e)
{
	char head[1000];

	fields(head, sizeof head, u,
	       "Upload-Offset: 0\r\n"
	       "Content-Type: application/offset+octet-stream\r\n");
	return ask_head(a, "PATCH", path, head, m->size, e);
}

static int carry_one(struct carry *c, struct ask *a)
{
	const struct media *m = c->m;
	const struct user *u = &m->users[c->no];
	struct err *e = &c->err;
	char head[1000] = "";
	int rv;

	switch (c->what) {
	case UP_NGINX:
		snprintf(c->path, sizeof c->path, "/%u", c->no);
		rv = ask_head(a, "PUT", c->path, "", m->size, e);
		if (!rv)
			rv = body(m, a, e);
		return rv ? rv : want(a, 201, e);
	case UP:
		rv = create(m, a, u, c->path, sizeof c->path, e);
		if (!rv)
			rv = patch(m, a, u, c->path, e);
		if (!rv)
			rv = body(m, a, e);
		return rv ? rv : want(a, 204, e);
	case DOWN:
		fields(head, sizeof head, u, "");
		/* fall through */
	case DOWN_NGINX:
	case KINDS:
		break;
	}
	rv = ask(a, "GET", c->path, head, NULL, 0, e);
	return rv || a->length == m->size ?
		       rv :
		       err_set(e, ERR_DAMAGED, "%s gives %" PRIu64 " bytes", a->host, a->length);
}

static void *carry_run(void *arg)
{
	struct carry *c = arg;
	const struct media *m = c->m;
	struct ask a;

	if (ask_open(&a, c->what == UP || c->what == DOWN ? m->gateway : m->nginx.address,
		     &c->err) == 0)
		carry_one(c, &a);
	ask_close(&a);
	return NULL;
}

/* ---- all files in all directions ---------------------------------------------------------- */

struct round {
	double mib_s[KINDS], synced_mib_s, cpu_ms[KINDS]; /* of the server, for a MiB */
};

static int sync_file(const struct media *m, const struct carry *c, struct err *e)
{
	char path[600];
	int fd, rv;

	snprintf(path, sizeof path, "%s/files%s", m->nginx.dir, c->path);
	fd = open(path, O_RDWR | O_CLOEXEC);
	rv = fd < 0 || fdatasync(fd) ? err_errno(e, errno, "sync %s", path) : 0;
	if (fd >= 0)
		close(fd);
	return rv;
}

static int turn(struct media *m, enum what what, struct carry *c, unsigned n, struct round *r,
		struct err *e)
{
	struct servers *v = what == UP || what == DOWN ? &m->v : &m->n;
	double mib = (double)m->size * n / (1 << 20);
	uint64_t t0;
	unsigned i;
	int rv = 0;

	servers_mark(v);
	t0 = bench_now_us();
	for (i = 0; i < n; i++) {
		c[i].m = m;
		c[i].no = i;
		c[i].what = what;
		c[i].err = (struct err){ 0 };
		AZ(pthread_create(&c[i].thread, NULL, carry_run, &c[i]));
	}
	for (i = 0; i < n; i++) {
		pthread_join(c[i].thread, NULL);
		if (c[i].err.code && !rv) {
			*e = c[i].err;
			rv = e->code;
		}
	}
	r->mib_s[what] = mib * 1e6 / (double)(bench_now_us() - t0);
	servers_sample(v);
	r->cpu_ms[what] = (double)servers_cpu_us(v) / 1e3 / mib;
	for (i = 0; i < n && what == UP_NGINX && !rv; i++)
		rv = sync_file(m, &c[i], e);
	if (what == UP_NGINX)
		r->synced_mib_s = mib * 1e6 / (double)(bench_now_us() - t0);
	return rv;
}

static int forget(struct media *m, const struct carry *ours, const struct carry *theirs, unsigned n,
		  struct err *e)
{
	char head[1000];
	struct ask a;
	unsigned i;
	int rv = ask_open(&a, m->nginx.address, e);

	for (i = 0; i < n && !rv; i++)
		rv = ask(&a, "DELETE", theirs[i].path, "", NULL, 0, e);
	ask_close(&a);
	if (!rv)
		rv = ask_open(&a, m->gateway, e);
	for (i = 0; i < n && !rv; i++) {
		fields(head, sizeof head, &m->users[i], "");
		rv = ask(&a, "DELETE", ours[i].path, head, NULL, 0, e);
	}
	ask_close(&a);
	return rv;
}

static int by_size(const void *a, const void *b)
{
	double x = *(const double *)a, y = *(const double *)b;

	return (x > y) - (x < y);
}

/* Of the rounds; `at` is where it stands in one. */
static double median(const struct round *r, size_t at)
{
	double v[ROUNDS];
	unsigned i;

	for (i = 0; i < ROUNDS; i++)
		memcpy(&v[i], (const char *)&r[i] + at, sizeof v[i]);
	qsort(v, ROUNDS, sizeof *v, by_size);
	return v[ROUNDS / 2];
}

static void tell(struct report *r, const struct round *all)
{
	static const char *const names[] = { "nginx_up", "up", "nginx_down", "down" };
	double v[KINDS], synced = median(all, offsetof(struct round, synced_mib_s));
	char key[60];
	unsigned i;

	for (i = 0; i < KINDS; i++) {
		v[i] = median(all, offsetof(struct round, mib_s) + i * sizeof(double));
		snprintf(key, sizeof key, "%s_mib_per_s", names[i]);
		report_real(r, key, v[i]);
		snprintf(key, sizeof key, "%s_cpu_ms_per_mib", names[i]);
		report_real(r, key,
			    median(all, offsetof(struct round, cpu_ms) + i * sizeof(double)));
	}
	report_real(r, "nginx_up_synced_mib_per_s", synced);
	report_real(r, "up_of_nginx", v[UP] / v[UP_NGINX]);
	report_real(r, "up_of_nginx_synced", v[UP] / synced);
	report_real(r, "down_of_nginx", v[DOWN] / v[DOWN_NGINX]);
}

static int files(struct media *m, const char *name, unsigned n, unsigned mib)
{
	struct carry ours[AT_ONCE] = { 0 }, theirs[AT_ONCE] = { 0 };
	struct round rounds[ROUNDS] = { 0 };
	struct err e = { 0 };
	struct report r;
	unsigned i;
	int rv = 0, what;

	report_init(&r, m->o, "media");
	report_text(&r, "part", name);
	report_u64(&r, "files_at_once", n);
	report_u64(&r, "mib_each", mib);
	content(m, (uint64_t)mib << 20);
	for (i = 0; i < ROUNDS && !rv; i++) {
		progress(m->o, "media: %s, round %u of %u", name, i + 1, ROUNDS);
		disk_measure(&m->v, DISK_SAMPLES);
		for (what = 0; what < KINDS && !rv; what++)
			rv = turn(m, (enum what)what, what == UP || what == DOWN ? ours : theirs, n,
				  &rounds[i], &e);
		if (!rv)
			rv = forget(m, ours, theirs, n, &e);
	}
	if (rv)
		report_fail(&r, "%s", e.msg);
	else
		tell(&r, rounds);
	servers_mark(&m->v);
	report_ground(&r, &m->v, 0);
	return report_end(&r);
}

/* ---- what one costs ------------------------------------------------------------------------- */

/* All of them send, round and round, so that each has its buffers. */
static void sip(struct media *m, struct ask *a, unsigned n, uint64_t *most)
{
	uint64_t end = bench_now_us() + ACTIVE_MS * 1000ull, next = 0, rss, anon;
	unsigned i;

	while (bench_now_us() < end) {
		for (i = 0; i < n; i++)
			if (send(a[i].fd, m->pool, SIP, MSG_NOSIGNAL | MSG_DONTWAIT) < 0)
				usleep(100);
		if (bench_now_us() < next)
			continue;
		next = bench_now_us() + 200000;
		servers_memory(&m->v, &rss, &anon);
		if (anon > *most)
			*most = anon;
	}
}

static int memory(struct media *m)
{
	unsigned n = m->o->connections ? m->o->connections : ACTIVE, i;
	struct ask *a = xcalloc(n, sizeof *a);
	uint64_t rss, before, most = 0;
	struct err e = { 0 };
	struct report r;
	char path[100];
	int rv = 0;

	report_init(&r, m->o, "media");
	report_text(&r, "part", "memory");
	content(m, EIGHT_MIB << 20); /* more than comes */
	servers_memory(&m->v, &rss, &before);
	for (i = 0; i < n; i++)
		a[i].fd = -1;
	for (i = 0; i < n && !rv; i++) {
		const struct user *u = &m->users[i % AT_ONCE];

		rv = ask_open(&a[i], m->gateway, &e);
		if (!rv)
			rv = create(m, &a[i], u, path, sizeof path, &e);
		if (!rv)
			rv = patch(m, &a[i], u, path, &e);
	}
	if (rv)
		report_fail(&r, "%s", e.msg);
	else
		sip(m, a, n, &most);
	for (i = 0; i < n; i++)
		ask_close(&a[i]);
	free(a);
	report_u64(&r, "uploads", n);
	report_real(&r, "kib_per_upload", most > before ? (double)(most - before) / 1024 / n : 0);
	return report_end(&r);
}

/* ---- the command ---------------------------------------------------------------------------- */

static int prepare(struct media *m, struct err *e)
{
	struct options nginx = { 0 };
	char pid[20];
	int rv = nginx_start(&m->nginx, m->o->data, e);

	if (rv)
		return rv;
	snprintf(pid, sizeof pid, "%d", (int)m->nginx.pid);
	nginx.pids = pid;
	rv = servers_open(&m->n, &nginx, e);
	if (!rv)
		rv = servers_open(&m->v, m->o, e);
	return rv ? rv : users_make(m->o, m->users, AT_ONCE, e);
}

int bench_media(const struct options *o)
{
	struct media *m = xcalloc(1, sizeof *m);
	const char *only = o->only;
	struct err e = { 0 };
	struct report r;
	unsigned i;
	int rv = 0;

	m->o = o;
	m->pool = bench_pool(PIECE, o->seed);
	snprintf(m->gateway, sizeof m->gateway, "%.*s", (int)strcspn(o->gateways, ","),
		 o->gateways);
	if (prepare(m, &e)) {
		report_init(&r, o, "media");
		report_fail(&r, "%s", e.msg);
		rv = report_end(&r);
	} else {
		if (!only || !strcmp(only, "large"))
			rv |= files(m, "large", 1, o->messages ? o->messages : LARGE_MIB);
		if (!only || !strcmp(only, "eight"))
			rv |= files(m, "eight", AT_ONCE, EIGHT_MIB);
		if (!only || !strcmp(only, "memory"))
			rv |= memory(m);
	}
	for (i = 0; i < AT_ONCE; i++)
		free(m->users[i].token);
	beside_end(&m->nginx);
	servers_close(&m->v);
	servers_close(&m->n);
	free(m->pool);
	free(m);
	return rv;
}
