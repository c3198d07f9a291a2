/* The systemd notification protocol, and the startup checks of resource limits and DNS. */
#include "tools/quipud/platform.h"
#include "base/logf.h"
#include "base/minmax.h"
#include "base/os/cpu_count.h"
#include "base/os/process.h"
#include "base/os/addr.h"

#include <errno.h>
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

int platform_check_limits(const struct conf *c, struct err *e)
{
	int rv = check_file_size(c, e);

	return rv ? rv : process_check_threads(THREADS_NEEDED + (unsigned)c->node.loops - 1, e);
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
