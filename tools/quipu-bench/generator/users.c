/* Creates thousands of benchmark accounts quickly, by pipelining requests on the admin sockets. */
#include "base/alloc.h"
#include "base/clock.h"
#include "base/codec/json_writer.h"
#include "base/os/file.h"
#include "base/os/unix_socket.h"
#include "base/rand.h"
#include "gateway/admin/admin.h"
#include "gateway/auth/token.h"
#include "tools/quipu-bench/generator/servers.h"
#include "tools/quipu-bench/generator/users.h"

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#define PIPELINE_DEPTH (ADMIN_PIPELINE_MAX / 2)
#define ATTEMPTS_MAX 50
#define WAIT_MS 20000
#define BULK_ACCOUNTS 10000 /* from this many accounts on, each node gets several connections */
#define BULK_CONNECTIONS 8
#define CONNECTIONS_MAX (SERVERS_MAX * BULK_CONNECTIONS)

static int admin_connect(const char *path, struct err *e)
{
	int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);

	if (fd < 0)
		return err_errno(e, errno, "cannot create a socket");
	if (unix_socket_connect(fd, path)) {
		int rv = err_errno(e, errno, "cannot connect to admin socket %s", path);

		close(fd);
		return rv;
	}
	return fd;
}

struct account_batch {
	struct user *users;
	size_t n, next_account, done;
	uint8_t *attempts;
	/* Indexes of the users that need device-add, and of those that must retry account-add. */
	size_t *ready, n_ready, *retry, n_retry;
	struct err *e;
};

struct admin_conn {
	int fd;
	const char *path;
	struct buf in, out;
	/* Ring of `n` unanswered requests, starting at `first`. Each is encoded as 2 * the user's
	 * index, plus 1 if it is device-add rather than account-add. */
	size_t pending[PIPELINE_DEPTH];
	unsigned first, n;
};

static void queue_request(struct account_batch *batch, struct admin_conn *conn, size_t op)
{
	const struct user *u = &batch->users[op / 2];
	struct json_writer w = json_writer_open(&conn->out);

	json_put_string(&w, "command", op & 1 ? "device-add" : "account-add");
	json_put_id(&w, op & 1 ? "account" : "id", u->account);
	json_writer_close(&w);
	buf_u8(&conn->out, '\n');
	conn->pending[(conn->first + conn->n++) % PIPELINE_DEPTH] = op;
}

static int fill_pipeline(struct account_batch *batch, struct admin_conn *conn)
{
	buf_clear(&conn->out);
	while (conn->n < PIPELINE_DEPTH) {
		if (batch->n_ready)
			queue_request(batch, conn, batch->ready[--batch->n_ready] * 2 + 1);
		else if (batch->n_retry)
			queue_request(batch, conn, batch->retry[--batch->n_retry] * 2);
		else if (batch->next_account < batch->n)
			queue_request(batch, conn, batch->next_account++ * 2);
		else
			break;
	}
	return file_write_all(conn->fd, conn->out.data, conn->out.len, conn->path, batch->e);
}

/* Handles the response to the oldest request. A failed request may still have been applied, so
 * the retry uses a new account ID. This guarantees one device per account. */
static int handle_response(struct account_batch *batch, struct admin_conn *conn, json_t *j)
{
	size_t op = conn->pending[conn->first], i = op / 2;
	const char *error = json_string_value(json_object_get(j, "error"));

	conn->first = (conn->first + 1) % PIPELINE_DEPTH;
	conn->n--;
	if (json_is_true(json_object_get(j, "ok"))) {
		if (op & 1) {
			batch->users[i].device =
				(uint32_t)json_integer_value(json_object_get(j, "device"));
			batch->users[i].epoch =
				(uint32_t)json_integer_value(json_object_get(j, "epoch"));
			batch->done++;
		} else {
			batch->ready[batch->n_ready++] = i;
		}
		return 0;
	}
	if (!error || strcmp(error, "bad-request") == 0 || ++batch->attempts[i] > ATTEMPTS_MAX) {
		const char *detail = json_string_value(json_object_get(j, "detail"));

		return err_set(batch->e, ERR_UNAVAILABLE, "%s failed on %s: %s: %s",
			       op & 1 ? "device-add" : "account-add", conn->path,
			       error ? error : "?", detail ? detail : "?");
	}
	usleep(20000);
	batch->users[i].account = rand_u64(&rand_real) >> 1 | 1;
	batch->retry[batch->n_retry++] = i;
	return 0;
}

static int read_responses(struct account_batch *batch, struct admin_conn *conn)
{
	ssize_t n = read(conn->fd, buf_reserve(&conn->in, 65536), 65536);
	size_t at = 0;
	int rv = 0;

	if (n <= 0)
		return err_set(batch->e, ERR_CLOSED,
			       "admin socket %s: connection closed by the server", conn->path);
	conn->in.len += (size_t)n;
	while (!rv) {
		char *line = (char *)conn->in.data + at;
		char *end = memchr(line, '\n', conn->in.len - at);
		json_error_t je;
		json_t *j;

		if (!end)
			break;
		if (!conn->n)
			return err_set(batch->e, ERR_PROTOCOL,
				       "admin socket %s: unexpected response", conn->path);
		j = json_loadb(line, (size_t)(end - line), 0, &je);
		if (!j)
			return err_set(batch->e, ERR_FORMAT, "admin socket %s: invalid JSON: %s",
				       conn->path, je.text);
		rv = handle_response(batch, conn, j);
		json_decref(j);
		at += (size_t)(end - line) + 1;
	}
	buf_consume(&conn->in, at);
	return rv;
}

static int create_accounts(struct account_batch *batch, struct admin_conn *conn, unsigned n_conns)
{
	struct pollfd pf[CONNECTIONS_MAX];
	unsigned i;
	int rv = 0;

	while (!rv && batch->done < batch->n) {
		for (i = 0; i < n_conns && !rv; i++) {
			rv = fill_pipeline(batch, &conn[i]);
			pf[i] = (struct pollfd){ conn[i].fd, POLLIN, 0 };
		}
		if (rv)
			break;
		if (poll(pf, n_conns, WAIT_MS) <= 0)
			return err_set(batch->e, ERR_TIMEOUT,
				       "cannot create accounts: the admin sockets timed out");
		for (i = 0; i < n_conns && !rv; i++)
			if (pf[i].revents)
				rv = read_responses(batch, &conn[i]);
	}
	return rv;
}

static int issue_tokens(const struct options *o, struct user *u, size_t n, struct err *e)
{
	uint64_t now = clock_wall_ms(&clock_real) / 1000;
	struct token_keys *k;
	struct buf b = BUF_INIT;
	size_t i;
	int rv;

	if (!o->token_key)
		return err_set(e, ERR_CONFIG, "cannot issue tokens: --token-key is required");
	rv = token_keys_open(&k, o->token_key, false, &rand_real, e);
	if (rv)
		return rv;
	for (i = 0; i < n; i++) {
		struct token_claims c = {
			u[i].account, u[i].device, u[i].epoch, now, now + TOKEN_TTL_BENCH_S, false
		};
		size_t len;

		buf_clear(&b);
		token_create(k, &c, &rand_real, &b);
		buf_u8(&b, 0);
		u[i].token = (char *)buf_take(&b, &len);
	}
	token_keys_free(k);
	return 0;
}

static int users_create_offline(const struct options *o, struct user *u, size_t n, struct err *e)
{
	struct admin_conn conns[CONNECTIONS_MAX];
	struct account_batch batch = { .users = u, .n = n, .e = e };
	char *copy = xstrdup(o->admins ? o->admins : ""), *save, *t;
	unsigned per_node = n < BULK_ACCOUNTS ? 1 : BULK_CONNECTIONS, n_conns = 0, i;
	size_t k;
	int rv = 0;

	memset(conns, 0, sizeof conns);
	for (t = strtok_r(copy, ",", &save); t; t = strtok_r(NULL, ",", &save)) {
		for (i = 0; i < per_node && n_conns < CONNECTIONS_MAX; i++) {
			int fd = admin_connect(t, e);

			if (fd < 0)
				break; /* one reachable node is enough */
			conns[n_conns].fd = fd;
			conns[n_conns++].path = t;
		}
	}
	for (k = 0; k < n; k++) {
		memset(&u[k], 0, sizeof u[k]);
		u[k].account = rand_u64(&rand_real) >> 1 | 1; /* the top bit marks groups */
	}
	batch.attempts = xcalloc(n, 1);
	batch.ready = xcalloc(n, sizeof *batch.ready);
	batch.retry = xcalloc(n, sizeof *batch.retry);
	if (!n_conns)
		rv = e->code ? e->code : err_set(e, ERR_CONFIG, "--admin is required");
	if (!rv)
		rv = create_accounts(&batch, conns, n_conns);
	for (i = 0; i < n_conns; i++) {
		close(conns[i].fd);
		buf_release(&conns[i].in);
		buf_release(&conns[i].out);
	}
	free(batch.attempts);
	free(batch.ready);
	free(batch.retry);
	free(copy);
	return rv;
}

int users_create(const struct options *o, struct user *u, size_t n, struct err *e)
{
	int rv = users_create_offline(o, u, n, e);

	return rv ? rv : issue_tokens(o, u, n, e);
}

void users_free(struct user *u, size_t n)
{
	size_t i;

	for (i = 0; i < n; i++)
		free(u[i].token);
	free(u);
}
