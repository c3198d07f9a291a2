/* `quipu-harness media`: measures upload and download throughput against nginx on the same disk.
 * nginx is the upper bound, because it computes no digest, does not sync and keeps no log.
 *
 *  large      one file of --size MiB
 *  parallel   eight concurrent files of 64 MiB
 *  memory     server memory per upload, with --connections uploads in progress
 *
 * Quipu completes an upload when it is on disk, and nginx when it is in the page cache. The
 * `synced` results add an fdatasync to nginx's time. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/crypto/hash.h"
#include "tests/harness/common/commands.h"
#include "tests/harness/common/external.h"
#include "tests/harness/common/tcp.h"
#include "tools/lib/http_client.h"
#include "tools/quipu-bench/generator/bodies.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/servers.h"
#include "tools/quipu-bench/generator/users.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#define PARALLEL_FILES 8
#define PARALLEL_MIB 64
#define LARGE_MIB 1024
#define ROUNDS 3
#define CHUNK_BYTES (256u << 10)  /* size of one write */
#define ACTIVE 200		  /* default number of uploads in the memory test */
#define ACTIVE_MS 5000		  /* duration of the memory test */
#define TRICKLE_BYTES (16u << 10) /* size of one write in the memory test */
#define TUS_VERSION "Tus-Resumable: 1.0.0"
#define TUS_OFFSET "Upload-Offset: 0"
#define TUS_TYPE "Content-Type: application/offset+octet-stream"

enum transfer_kind { UP_NGINX, UP, DOWN_NGINX, DOWN, KINDS };

struct media {
	const struct harness_options *o;
	struct servers servers, nginx_monitor;
	struct external_server nginx;
	char gateway[64];
	struct user users[PARALLEL_FILES];
	uint8_t *pool;
	uint64_t size;	 /* bytes per file */
	char digest[64]; /* base64 SHA-256 for the tus metadata */
};

/* One upload or download, run by its own thread. */
struct transfer {
	struct media *m;
	enum transfer_kind kind;
	unsigned index;
	char path[100]; /* URL path of the uploaded object */
	pthread_t thread;
	struct err err;
};

/* ---- Transferring one file --------------------------------------------------------------- */

static size_t chunk_size(const struct media *m, uint64_t at)
{
	return m->size - at < CHUNK_BYTES ? (size_t)(m->size - at) : CHUNK_BYTES;
}

static void prepare_content(struct media *m, uint64_t size)
{
	struct digest *d = digest_new(DIGEST_SHA256);
	struct buf text = BUF_INIT;
	uint8_t hash[DIGEST_LEN];
	uint64_t at;

	m->size = size;
	for (at = 0; at < size; at += CHUNK_BYTES)
		digest_put(d, m->pool + at % POOL_BYTES, chunk_size(m, at));
	digest_end(d, hash);
	base64_put(&text, hash, SHA256_LEN);
	snprintf(m->digest, sizeof m->digest, "%.*s", (int)text.len, (const char *)text.data);
	buf_release(&text);
}

/* Creates a tus upload and stores its location in `path`. */
static int create_upload(const struct media *m, struct http_client *http, const struct user *u,
			 char *path, size_t path_size, struct err *e)
{
	char length[48], metadata[200];
	struct http_client_request r = { m->gateway, "POST", "/v1/media", u->token,
					 .headers = { TUS_VERSION, length, metadata } };
	int rv;

	snprintf(length, sizeof length, "Upload-Length: %" PRIu64, m->size);
	snprintf(metadata, sizeof metadata, "Upload-Metadata: digest %s", m->digest);
	rv = http_client_call(http, &r, NULL, e);
	snprintf(path, path_size, "%.*s", (int)path_size - 1, http->location);
	return rv;
}

static int run_transfer(struct transfer *xfer, struct http_client *http)
{
	const struct media *m = xfer->m;
	const struct user *u = &m->users[xfer->index];
	struct err *e = &xfer->err;
	const char *server = xfer->kind == UP || xfer->kind == DOWN ? m->gateway : m->nginx.address;
	struct http_client_request get = { server, "GET", xfer->path, .token = u->token };
	struct http_client_request upload = { server,
					      xfer->kind == UP ? "PATCH" : "PUT",
					      xfer->path,
					      u->token,
					      .headers = { TUS_VERSION, TUS_OFFSET, TUS_TYPE,
							   "Expect:" },
					      .pattern = m->pool,
					      .pattern_len = POOL_BYTES,
					      .upload_len = m->size };
	int rv;

	if (xfer->kind == UP_NGINX) {
		snprintf(xfer->path, sizeof xfer->path, "/%u", xfer->index);
		return http_client_call(http, &upload, NULL, e);
	}
	if (xfer->kind == UP) {
		rv = create_upload(m, http, u, xfer->path, sizeof xfer->path, e);
		return rv ? rv : http_client_call(http, &upload, NULL, e);
	}
	rv = http_client_call(http, &get, NULL, e);
	return rv || http->length == m->size ?
		       rv :
		       err_set(e, ERR_CORRUPT, "%s returned the wrong size: %" PRIu64 " bytes",
			       server, http->length);
}

static void *transfer_thread(void *arg)
{
	struct transfer *xfer = arg;
	struct http_client http;

	http_client_open(&http);
	run_transfer(xfer, &http);
	http_client_close(&http);
	return NULL;
}

/* ---- Throughput -------------------------------------------------------------------------- */

struct round {
	double mib_s[KINDS], synced_mib_s, cpu_ms[KINDS]; /* cpu_ms is server CPU per MiB */
};

static int sync_file(const struct media *m, const struct transfer *xfer, struct err *e)
{
	char path[600];
	int fd, rv;

	snprintf(path, sizeof path, "%s/files%s", m->nginx.dir, xfer->path);
	fd = open(path, O_RDWR | O_CLOEXEC);
	rv = fd < 0 || fdatasync(fd) ? err_errno(e, errno, "cannot sync %s", path) : 0;
	if (fd >= 0)
		close(fd);
	return rv;
}

static int measure_transfers(struct media *m, enum transfer_kind kind, struct transfer *xfer,
			     unsigned n, struct round *r, struct err *e)
{
	struct servers *servers = kind == UP || kind == DOWN ? &m->servers : &m->nginx_monitor;
	double mib = (double)m->size * n / (1 << 20);
	uint64_t t0;
	unsigned i;
	int rv = 0;

	servers_reset_counters(servers);
	t0 = bench_now_us();
	for (i = 0; i < n; i++) {
		xfer[i].m = m;
		xfer[i].index = i;
		xfer[i].kind = kind;
		xfer[i].err = (struct err){ 0 };
		AZ(pthread_create(&xfer[i].thread, NULL, transfer_thread, &xfer[i]));
	}
	for (i = 0; i < n; i++) {
		pthread_join(xfer[i].thread, NULL);
		if (xfer[i].err.code && !rv) {
			*e = xfer[i].err;
			rv = e->code;
		}
	}
	r->mib_s[kind] = mib * 1e6 / (double)(bench_now_us() - t0);
	servers_sample(servers);
	r->cpu_ms[kind] = (double)servers_cpu_us(servers) / 1e3 / mib;
	for (i = 0; i < n && kind == UP_NGINX && !rv; i++)
		rv = sync_file(m, &xfer[i], e);
	if (kind == UP_NGINX)
		r->synced_mib_s = mib * 1e6 / (double)(bench_now_us() - t0);
	return rv;
}

static int delete_files(struct media *m, const struct transfer *quipu_files,
			const struct transfer *nginx_files, unsigned n, struct err *e)
{
	struct http_client http;
	unsigned i;
	int rv = 0;

	http_client_open(&http);
	for (i = 0; i < n && !rv; i++) {
		struct http_client_request nginx = { m->nginx.address, "DELETE",
						     .path = nginx_files[i].path };
		struct http_client_request quipu = { m->gateway, "DELETE", quipu_files[i].path,
						     m->users[i].token,
						     .headers = { TUS_VERSION } };

		rv = http_client_call(&http, &nginx, NULL, e);
		if (!rv)
			rv = http_client_call(&http, &quipu, NULL, e);
	}
	http_client_close(&http);
	return rv;
}

static int compare_doubles(const void *a, const void *b)
{
	double x = *(const double *)a, y = *(const double *)b;

	return (x > y) - (x < y);
}

/* Returns the median over all rounds of the field at byte offset `at` in struct round. */
static double median(const struct round *r, size_t at)
{
	double v[ROUNDS];
	unsigned i;

	for (i = 0; i < ROUNDS; i++)
		memcpy(&v[i], (const char *)&r[i] + at, sizeof v[i]);
	qsort(v, ROUNDS, sizeof *v, compare_doubles);
	return v[ROUNDS / 2];
}

static void report_medians(struct report *r, const struct round *all)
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
	report_real(r, "up_vs_nginx", v[UP] / v[UP_NGINX]);
	report_real(r, "up_vs_nginx_synced", v[UP] / synced);
	report_real(r, "down_vs_nginx", v[DOWN] / v[DOWN_NGINX]);
}

static int measure_throughput(struct media *m, const char *name, unsigned n, unsigned mib)
{
	struct transfer quipu_files[PARALLEL_FILES] = { 0 }, nginx_files[PARALLEL_FILES] = { 0 };
	struct round rounds[ROUNDS] = { 0 };
	struct err e = { 0 };
	struct report r;
	unsigned i;
	int rv = 0, kind;

	report_init(&r, &m->o->common, "media");
	report_text(&r, "part", name);
	report_u64(&r, "concurrent_files", n);
	report_u64(&r, "mib_each", mib);
	prepare_content(m, (uint64_t)mib << 20);
	for (i = 0; i < ROUNDS && !rv; i++) {
		log_progress(&m->o->common, "media: %s, round %u of %u", name, i + 1, ROUNDS);
		disk_measure(&m->servers, DISK_SAMPLES);
		for (kind = 0; kind < KINDS && !rv; kind++)
			rv = measure_transfers(m, (enum transfer_kind)kind,
					       kind == UP || kind == DOWN ? quipu_files :
									    nginx_files,
					       n, &rounds[i], &e);
		if (!rv)
			rv = delete_files(m, quipu_files, nginx_files, n, &e);
	}
	if (rv)
		report_fail(&r, "%s", e.msg);
	else
		report_medians(&r, rounds);
	servers_reset_counters(&m->servers);
	report_environment(&r, &m->servers, 0);
	return report_end(&r);
}

/* ---- Memory per upload ------------------------------------------------------------------- */

/* Sends only the header of a PATCH request. */
static int begin_patch(const struct media *m, const struct user *u, const char *path, int *fd,
		       struct err *e)
{
	int rv = tcp_connect(m->gateway, fd, e);

	if (!rv &&
	    dprintf(*fd,
		    "PATCH %s HTTP/1.1\r\nHost: %s\r\nAuthorization: Bearer %s\r\n" TUS_VERSION
		    "\r\n" TUS_OFFSET "\r\n" TUS_TYPE "\r\nContent-Length: %" PRIu64 "\r\n\r\n",
		    path, m->gateway, u->token, m->size) < 0)
		rv = err_errno(e, errno, "cannot write to %s", m->gateway);
	return rv;
}

/* Keeps all uploads sending, so that each holds its buffers, and records the peak memory. */
static void trickle_uploads(struct media *m, const int *fds, unsigned n, uint64_t *peak)
{
	uint64_t end = bench_now_us() + ACTIVE_MS * 1000ull, next = 0, rss, anon;
	unsigned i;

	while (bench_now_us() < end) {
		for (i = 0; i < n; i++)
			if (send(fds[i], m->pool, TRICKLE_BYTES, MSG_NOSIGNAL | MSG_DONTWAIT) < 0)
				usleep(100);
		if (bench_now_us() < next)
			continue;
		next = bench_now_us() + 200000;
		servers_memory(&m->servers, &rss, &anon);
		if (anon > *peak)
			*peak = anon;
	}
}

static int measure_memory(struct media *m)
{
	unsigned n = m->o->common.connections ? m->o->common.connections : ACTIVE, i;
	int *fds = xcalloc(n, sizeof *fds);
	struct http_client http;
	uint64_t rss, before, peak = 0;
	struct err e = { 0 };
	struct report r;
	char path[100];
	int rv = 0;

	report_init(&r, &m->o->common, "media");
	report_text(&r, "part", "memory");
	prepare_content(m, PARALLEL_MIB << 20); /* large enough that no upload completes */
	servers_memory(&m->servers, &rss, &before);
	for (i = 0; i < n; i++)
		fds[i] = -1;
	http_client_open(&http);
	for (i = 0; i < n && !rv; i++) {
		const struct user *u = &m->users[i % PARALLEL_FILES];

		rv = create_upload(m, &http, u, path, sizeof path, &e);
		if (!rv)
			rv = begin_patch(m, u, path, &fds[i], &e);
	}
	http_client_close(&http);
	if (rv)
		report_fail(&r, "%s", e.msg);
	else
		trickle_uploads(m, fds, n, &peak);
	for (i = 0; i < n && fds[i] >= 0; i++)
		close(fds[i]);
	free(fds);
	report_u64(&r, "uploads", n);
	report_real(&r, "kib_per_upload", peak > before ? (double)(peak - before) / 1024 / n : 0);
	return report_end(&r);
}

/* ---- Command ----------------------------------------------------------------------------- */

static int prepare(struct media *m, struct err *e)
{
	struct options nginx = { 0 };
	char pid[20];
	int rv = nginx_start(&m->nginx, m->o->common.data, e);

	if (rv)
		return rv;
	snprintf(pid, sizeof pid, "%d", (int)m->nginx.pid);
	nginx.pids = pid;
	rv = servers_open(&m->nginx_monitor, &nginx, e);
	if (!rv)
		rv = servers_open(&m->servers, &m->o->common, e);
	return rv ? rv : users_create(&m->o->common, m->users, PARALLEL_FILES, e);
}

int bench_media(const struct harness_options *o)
{
	struct media *m = xcalloc(1, sizeof *m);
	const char *only = o->common.only;
	struct err e = { 0 };
	struct report r;
	unsigned i;
	int rv = 0;

	m->o = o;
	m->pool = bench_pool(CHUNK_BYTES, o->seed);
	snprintf(m->gateway, sizeof m->gateway, "%.*s", (int)strcspn(o->common.gateways, ","),
		 o->common.gateways);
	if (prepare(m, &e)) {
		report_init(&r, &o->common, "media");
		report_fail(&r, "%s", e.msg);
		rv = report_end(&r);
	} else {
		if (!only || !strcmp(only, "large"))
			rv |= measure_throughput(m, "large", 1,
						 o->size_mib ? o->size_mib : LARGE_MIB);
		if (!only || !strcmp(only, "parallel"))
			rv |= measure_throughput(m, "parallel", PARALLEL_FILES, PARALLEL_MIB);
		if (!only || !strcmp(only, "memory"))
			rv |= measure_memory(m);
	}
	for (i = 0; i < PARALLEL_FILES; i++)
		free(m->users[i].token);
	external_server_stop(&m->nginx);
	servers_close(&m->servers);
	servers_close(&m->nginx_monitor);
	free(m->pool);
	free(m);
	return rv;
}
