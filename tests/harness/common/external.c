/* Starts and stops nginx and nghttpd as child processes. */
#include "base/buf.h"
#include "tests/harness/common/external.h"
#include "tests/harness/common/tcp.h"
#include "tools/quipu-bench/generator/fleet.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define READY_MS 10000

static int spawn(struct external_server *server, char *const argv[], int capture, struct err *e)
{
	int fds[2] = { -1, -1 };
	pid_t parent = getpid();

	if (capture && pipe2(fds, O_CLOEXEC))
		return err_errno(e, errno, "cannot create a pipe for %s", argv[0]);
	server->out = fds[0];
	server->pid = fork();
	if (server->pid < 0)
		return err_errno(e, errno, "cannot start %s", argv[0]);
	if (server->pid == 0) {
		int null = open("/dev/null", O_RDWR);

		prctl(PR_SET_PDEATHSIG, SIGKILL);
		dup2(null, 0);
		dup2(capture ? fds[1] : null, 1);
		dup2(null, 2);
		if (getppid() == parent)
			execvp(argv[0], argv);
		_exit(127);
	}
	if (capture)
		close(fds[1]);
	return 0;
}

static int wait_until_listening(struct external_server *server, const char *name, struct err *e)
{
	uint64_t end = bench_now_us() + READY_MS * 1000ull;
	int status, fd;

	while (tcp_connect(server->address, &fd, e)) {
		if (waitpid(server->pid, &status, WNOHANG) == server->pid) {
			server->pid = 0;
			return err_set(e, ERR_UNAVAILABLE, "cannot start %s%s", name,
				       WIFEXITED(status) && WEXITSTATUS(status) == 127 ?
					       ": it is not installed" :
					       "");
		}
		if (bench_now_us() > end)
			return err_set(e, ERR_TIMEOUT, "timed out waiting for %s to listen", name);
		usleep(20000);
	}
	close(fd);
	return 0;
}

/* Returns a TCP port that is currently unused, or 0 on failure. */
static unsigned find_free_port(void)
{
	struct sockaddr_in sa = { .sin_family = AF_INET,
				  .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
	socklen_t len = sizeof sa;
	int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

	if (bind(fd, (struct sockaddr *)&sa, len) || getsockname(fd, (struct sockaddr *)&sa, &len))
		sa.sin_port = 0;
	close(fd);
	return ntohs(sa.sin_port);
}

/* Builds a configuration tuned for file transfers: large buffers and no access log. */
static void build_nginx_conf(struct buf *b, const struct external_server *server)
{
	static const char *const temps[] = { "proxy", "fastcgi", "uwsgi", "scgi" };
	size_t i;

	buf_printf(b,
		   "daemon off; master_process off; pid %s/pid; error_log %s/error;\n"
		   "events { }\nhttp {\naccess_log off; sendfile on; tcp_nopush on;\n"
		   "client_max_body_size 0; client_body_buffer_size 128k;\n"
		   "client_body_temp_path %s/body;\n",
		   server->dir, server->dir, server->dir);
	for (i = 0; i < sizeof temps / sizeof *temps; i++)
		buf_printf(b, "%s_temp_path %s/%s;\n", temps[i], server->dir, temps[i]);
	buf_printf(b, "server { listen %s; root %s/files; dav_methods PUT DELETE; }\n}\n",
		   server->address, server->dir);
}

int nginx_start(struct external_server *server, const char *parent_dir, struct err *e)
{
	char conf[500], *argv[] = { "nginx", "-c", conf, "-p", server->dir, NULL };
	struct buf text = BUF_INIT;
	char *full = realpath(parent_dir, NULL);
	FILE *f;

	*server = (struct external_server){ .out = -1 };
	if (!full)
		return err_errno(e, errno, "cannot resolve directory %s", parent_dir);
	snprintf(server->dir, sizeof server->dir, "%.380s/nginx.XXXXXX", full);
	free(full);
	if (!mkdtemp(server->dir)) {
		server->dir[0] = 0;
		return err_errno(e, errno, "cannot create a directory in %s", parent_dir);
	}
	snprintf(conf, sizeof conf, "%s/files", server->dir);
	if (mkdir(conf, 0700))
		return err_errno(e, errno, "cannot create %s", conf);
	snprintf(server->address, sizeof server->address, "127.0.0.1:%u", find_free_port());
	snprintf(conf, sizeof conf, "%s/conf", server->dir);
	build_nginx_conf(&text, server);
	f = fopen(conf, "we");
	if (!f || fwrite(text.data, 1, text.len, f) != text.len || fclose(f)) {
		buf_release(&text);
		return err_errno(e, errno, "cannot write %s", conf);
	}
	buf_release(&text);
	/* Debian installs nginx in /usr/sbin, which is usually not in a user's PATH. */
	if (access("/usr/sbin/nginx", X_OK) == 0)
		argv[0] = "/usr/sbin/nginx";
	return spawn(server, argv, 0, e) ? e->code : wait_until_listening(server, "nginx", e);
}

int nghttpd_start(struct external_server *server, unsigned port, const char *key, const char *cert,
		  int capture, struct err *e)
{
	char number[12],
		*argv[] = { "nghttpd", "--echo-upload", "-a",	      "127.0.0.1",
			    number,    (char *)key,	(char *)cert, capture ? "-v" : NULL,
			    NULL };

	*server = (struct external_server){ .out = -1 };
	snprintf(number, sizeof number, "%u", port);
	snprintf(server->address, sizeof server->address, "127.0.0.1:%u", port);
	return spawn(server, argv, capture, e) ? e->code :
						 wait_until_listening(server, "nghttpd", e);
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *at)
{
	(void)st;
	(void)type;
	(void)at;
	return remove(path);
}

void remove_tree(const char *path)
{
	nftw(path, remove_entry, 16, FTW_DEPTH | FTW_PHYS);
}

void external_server_stop(struct external_server *server)
{
	if (server->pid > 0) {
		kill(server->pid, SIGTERM);
		waitpid(server->pid, NULL, 0);
	}
	if (server->out >= 0)
		close(server->out);
	if (server->dir[0])
		remove_tree(server->dir);
	*server = (struct external_server){ .out = -1 };
}
