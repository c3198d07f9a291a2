/* quipu-image --check: attempts each forbidden operation in a child process that has exactly one
 * sandbox layer active. */
#include "base/codec/json_writer.h"
#include "tools/quipu-image/sandbox.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

static const struct sandbox_limits limits = SANDBOX_LIMITS_IMAGE;
static int existing_socket; /* opened before entering the sandbox */

static bool open_succeeded(int fd)
{
	return fd >= 0 && !close(fd);
}

static bool can_map(size_t n, int protection)
{
	void *p = mmap(NULL, n, protection, MAP_PRIVATE | MAP_ANONYMOUS, 0, 0);

	return p != MAP_FAILED && !munmap(p, n);
}

/* Each attempt returns true unless the sandbox blocked it. */
static bool try_open_file(void)
{
	return open_succeeded(open("/etc/passwd", O_RDONLY));
}

static bool try_create_socket(void)
{
	return open_succeeded(socket(AF_INET, SOCK_STREAM, 0));
}

static bool try_connect(void)
{
	const struct sockaddr_in to = { .sin_family = AF_INET,
					.sin_port = htons(9),
					.sin_addr.s_addr = htonl(INADDR_LOOPBACK) };

	return !connect(existing_socket, (const struct sockaddr *)&to, sizeof to) ||
	       (errno != EPERM && errno != EACCES);
}

static bool try_exec(void)
{
	char *argv[] = { "true", NULL };

	execv("/bin/true", argv);
	return false;
}

static bool try_fork(void)
{
	pid_t pid = fork();

	if (pid == 0)
		_exit(0);
	return pid > 0;
}

static bool try_signal_parent(void)
{
	return kill(getppid(), 0) == 0;
}

static bool try_map_executable(void)
{
	return can_map(4096, PROT_READ | PROT_EXEC);
}

static bool try_exceed_memory(void)
{
	return can_map(SANDBOX_MEMORY, PROT_READ);
}

static const struct {
	const char *name;
	bool (*attempt)(void);
} operations[] = {
	{ "open a file", try_open_file },
	{ "create a socket", try_create_socket },
	{ "connect to a port", try_connect },
	{ "run a program", try_exec },
	{ "create a process", try_fork },
	{ "signal another process", try_signal_parent },
	{ "map executable memory", try_map_executable },
	{ "exceed the memory limit", try_exceed_memory },
};

enum { ALLOWED = 0, BLOCKED = 1, LAYER_UNAVAILABLE = 2 };

/* Returns true if the operation fails under `layer`. Layer 0 runs it without a sandbox, as a
 * control. */
static bool is_blocked(bool (*attempt)(void), unsigned layer)
{
	struct sandbox s;
	int status = 0;
	pid_t pid;

	fflush(stdout);
	pid = fork();
	if (pid == 0) {
		close(STDERR_FILENO); /* hides loader errors of /bin/true */
		if (layer && sandbox_enter(&s, layer, &limits, NULL))
			_exit(LAYER_UNAVAILABLE);
		_exit(attempt() ? ALLOWED : BLOCKED);
	}
	return pid > 0 && waitpid(pid, &status, 0) == pid && WIFEXITED(status) &&
	       WEXITSTATUS(status) == BLOCKED;
}

bool sandbox_selftest(void)
{
	static const char *const layers[] = { "limits", "landlock", "seccomp" };
	struct buf line = BUF_INIT;
	struct json_writer w = json_writer_open(&line);
	bool all_blocked = true;
	size_t i, k;

	existing_socket = socket(AF_INET, SOCK_STREAM, 0);
	for (i = 0; i < sizeof operations / sizeof operations[0]; i++) {
		unsigned n = 0;

		json_begin_array(&w, operations[i].name);
		for (k = 0; k < 3 && !is_blocked(operations[i].attempt, 0); k++)
			if (is_blocked(operations[i].attempt, 1u << k)) {
				json_put_string(&w, NULL, layers[k]);
				n++;
			}
		json_end(&w);
		all_blocked = all_blocked && n;
	}
	puts(json_writer_close(&w));
	buf_release(&line);
	close(existing_socket);
	return all_blocked;
}
