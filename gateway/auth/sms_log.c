/* An SMS provider for development, which writes verification codes to the log and to a file. */
#include "base/alloc.h"
#include "base/codec/json_writer.h"
#include "base/os/addr.h"
#include "base/server/conf.h"
#include "base/server/logf.h"
#include "gateway/auth/sms.h"
#include "gateway/net/io.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

struct sms_file {
	struct clock *clock;
	int fd;
};

static int log_open(struct io_context *io, const struct conf *c, void **state, struct err *e)
{
	struct sms_file *f;
	struct addr a;
	char *path;
	int fd;

	if (!c->registration.allow_insecure_log &&
	    (addr_parse(&a, c->gateway.listen, e) || !addr_is_loopback(&a)))
		return err_set(e, ERR_CONFIG,
			       "cannot use registration.provider = log with the "
			       "non-loopback gateway.listen = %s: anyone who reads the log "
			       "could register any number; choose another provider, or set "
			       "registration.allow_insecure_log = yes",
			       c->gateway.listen);
	path = xasprintf("%s/sms.log", c->node.data);
	fd = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW, 0600);
	/* A worker need not have a data directory. */
	if (fd < 0 && (errno != ENOENT || conf_has_role(c, ROLE_LOG))) {
		err_errno(e, errno, "cannot open %s", path);
		free(path);
		return ERR_IO;
	}
	free(path);
	f = xcalloc(1, sizeof *f);
	f->clock = io->clock;
	f->fd = fd;
	*state = f;
	return 0;
}

static void log_send(void *state, struct sms *m)
{
	struct sms_file *f = state;
	struct buf b = BUF_INIT;
	struct json_writer w = json_writer_open(&b);
	ssize_t n;

	log_event(LOG_INFO, "sms", "to=%s code=%s", m->to, m->code);
	json_put_string(&w, "to", m->to);
	json_put_string(&w, "code", m->code);
	json_put_string(&w, "text", m->text);
	json_put_u64(&w, "time", clock_wall_ms(f->clock));
	json_writer_close(&w);
	buf_u8(&b, '\n');
	n = f->fd < 0 ? (ssize_t)b.len : write(f->fd, b.data, b.len);
	m->done(m, n == (ssize_t)b.len ? SMS_ACCEPTED : SMS_RETRY);
	buf_release(&b);
}

static void log_cancel(void *state, struct sms *m)
{
	(void)state;
	(void)m;
}

static void log_close(void *state)
{
	struct sms_file *f = state;

	if (f->fd >= 0)
		close(f->fd);
	free(f);
}

const struct sms_provider sms_log = {
	"log", log_open, log_send, log_cancel, log_close,
};
