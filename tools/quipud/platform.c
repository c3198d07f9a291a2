/* The systemd notification protocol, and the startup checks of resource limits and DNS. */
#include "base/minmax.h"
#include "base/os/addr.h"
#include "base/os/cpu_count.h"
#include "base/os/fetch.h"
#include "base/os/process.h"
#include "base/server/logf.h"
#include "consensus/runtime/config.h"
#include "consensus/transport/peer.h"
#include "gateway/net/io.h"
#include "tools/quipud/platform.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <netdb.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

/* Four for the data directory, six for media and its origin, four in libuv's pool, and a few for
 * DNS lookups and child processes. */
#define THREADS_NEEDED 18
/* More loops would only wait for the main loop, which handles all of their requests. */
#define AUTOMATIC_LOOPS_MAX 8
#define PEER_THREAD_LOOPS_MIN 3
#define OWN_NAME_WAIT_MS 60000
#define OWN_NAME_RETRY_MS 250

/* ---- Service manager --------------------------------------------------------------------- */

void notify_service_manager(const char *state)
{
	const char *path = getenv("NOTIFY_SOCKET");
	struct sockaddr_un sa = { .sun_family = AF_UNIX };
	int fd;

	if (!path || !*path || strlen(path) >= sizeof sa.sun_path)
		return;
	memcpy(sa.sun_path, path, strlen(path));
	if (sa.sun_path[0] == '@')
		sa.sun_path[0] = 0;
	fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	if (fd < 0)
		return;
	if (sendto(fd, state, strlen(state), MSG_NOSIGNAL, (struct sockaddr *)&sa,
		   (socklen_t)(offsetof(struct sockaddr_un, sun_path) + strlen(path))) < 0)
		log_event(LOG_WARN, "notify_failed", "reason=%s", log_quote(strerror(errno)));
	close(fd);
}

static void on_watchdog_timer(uv_timer_t *timer)
{
	(void)timer;
	notify_service_manager("WATCHDOG=1");
}

void watchdog_start(uv_loop_t *loop, uv_timer_t *timer)
{
	const char *timeout_us = getenv("WATCHDOG_USEC"), *pid = getenv("WATCHDOG_PID");
	uint64_t interval_ms = timeout_us ? strtoull(timeout_us, NULL, 10) / 1000 / 3 : 0;

	if (!interval_ms || (pid && *pid && strtol(pid, NULL, 10) != getpid()))
		return;
	uv_timer_init(loop, timer);
	uv_timer_start(timer, on_watchdog_timer, 0, interval_ms);
	uv_unref((uv_handle_t *)timer);
}

/* ---- Limits ------------------------------------------------------------------------------ */

static int check_file_size(const struct conf *c, struct err *e)
{
	/* A segment is sealed only after it has exceeded its size. */
	uint64_t needed = max_u64(c->journal.file_size, 2 * c->store.segment_size);
	struct rlimit limit;

	if (!conf_has_role(c, ROLE_LOG) || getrlimit(RLIMIT_FSIZE, &limit) ||
	    limit.rlim_cur >= needed)
		return 0;
	return err_set(e, ERR_CONFIG,
		       "cannot write files of %" PRIu64 " bytes, only %" PRIu64
		       ": raise the file size limit (ulimit -f, LimitFSIZE=)",
		       needed, (uint64_t)limit.rlim_cur);
}

void platform_choose_loops(struct conf *c)
{
	if (!conf_has_role(c, ROLE_GATEWAY) && !conf_has_role(c, ROLE_LOG))
		c->node.loops = 1;
	else if (!c->node.loops)
		c->node.loops = min_u64(cpu_count(), AUTOMATIC_LOOPS_MAX);
}

bool platform_has_peer_thread(const struct conf *c)
{
	return c->node.loops >= PEER_THREAD_LOOPS_MIN;
}

int platform_check_limits(const struct conf *c, struct err *e)
{
	unsigned threads = THREADS_NEEDED + (unsigned)c->node.loops - 1 +
			   platform_has_peer_thread(c) + (*c->tier.location ? TIER_BUCKETS : 0);
	int rv = check_file_size(c, e);

	return rv ? rv : process_check_threads(threads, e);
}

/* ---- DNS --------------------------------------------------------------------------------- */

void platform_wait_for_own_name(const struct conf *c)
{
	const char *listen = conf_has_role(c, ROLE_LOG) ? conf_peer_listen(c) : NULL;
	uint64_t end_ms = uv_hrtime() / 1000000 + OWN_NAME_WAIT_MS;
	struct addrinfo *found;
	bool logged = false;
	struct addr a;
	int rv;

	if (!listen || addr_parse(&a, listen, NULL))
		return;
	while ((rv = getaddrinfo(a.host, NULL, NULL, &found)) != 0) {
		if (uv_hrtime() / 1000000 >= end_ms)
			return; /* opening the listener reports the error */
		if (!logged)
			log_event(LOG_WARN, "own_name_unresolved", "host=%s reason=%s",
				  log_quote(a.host), log_quote(gai_strerror(rv)));
		logged = true;
		uv_sleep(OWN_NAME_RETRY_MS);
	}
	freeaddrinfo(found);
}

/* ---- Descriptors ------------------------------------------------------------------------- */

#define FDS_PER_SHARD 24     /* state store, segments and directory syncs */
#define FDS_OTHER 96	     /* peers, admin socket, threads and temporary files */
#define FDS_PER_LOOP 6	     /* libuv's own */
#define FDS_PER_BUCKET 12    /* a connection of tiered storage: its loop, socket and files */
#define FDS_ADMIN_PORT 64    /* connections and handshakes */
#define FDS_PER_TLS_CLIENT 3 /* the client's socket and the TLS proxy's socket pair */

/* Once a process has threads, Linux waits for an RCU grace period whenever its descriptor table
 * doubles. That would stall the event loop in accept() during the first burst of connections. */
static void preallocate_descriptors(uint64_t n)
{
	int fd = fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, (int)n - 1);

	if (fd >= 0)
		close(fd);
}

static uint64_t reserved_descriptors(const struct conf *c, uint64_t shards)
{
	uint64_t for_log = shards * FDS_PER_SHARD + c->journal.max / c->journal.file_size +
			   (c->n_peers ? WORKERS_MAX + PEER_ACCEPTING_MAX : 0) +
			   (*c->tier.location ? TIER_BUCKETS * FDS_PER_BUCKET : 0) +
			   (*c->admin.listen ? FDS_ADMIN_PORT : 0);

	return FDS_OTHER + IO_PROBE_SLOTS * FDS_PER_TLS_CLIENT +
	       conf_gateway_loops(c) * FDS_PER_LOOP + (conf_has_role(c, ROLE_LOG) ? for_log : 0);
}

void platform_raise_descriptor_limit(const struct conf *c, uint64_t shards)
{
	uint64_t for_clients = c->gateway.max_connections * FDS_PER_TLS_CLIENT;
	struct rlimit rl;

	if (getrlimit(RLIMIT_NOFILE, &rl))
		return;
	rl.rlim_cur = rl.rlim_max;
	if (!setrlimit(RLIMIT_NOFILE, &rl))
		preallocate_descriptors(
			min_u64(rl.rlim_cur, reserved_descriptors(c, shards) + for_clients));
}

uint64_t platform_connection_limit(const struct conf *c, uint64_t shards)
{
	uint64_t clients;
	struct rlimit rl;

	if (getrlimit(RLIMIT_NOFILE, &rl))
		return c->gateway.max_connections;
	clients = rl.rlim_cur - min_u64(rl.rlim_cur, reserved_descriptors(c, shards));
	clients = max_u64(clients, rl.rlim_cur / 4); /* shards rarely use their full reservation */
	/* Reserve descriptors for outgoing requests. Clients choose their Web Push servers, which
	 * may never respond. */
	clients -= min_u64(clients / 4, FETCH_OPEN_MAX);
	if (c->gateway.tls_cert[0])
		clients /= FDS_PER_TLS_CLIENT;
	if (clients >= c->gateway.max_connections)
		return c->gateway.max_connections;
	log_event(LOG_WARN, "descriptor_limit_low",
		  "limit=%" PRIu64 " max_connections=%" PRIu64 " now=%" PRIu64,
		  (uint64_t)rl.rlim_cur, c->gateway.max_connections, clients);
	return clients;
}
