/* HEAD of the one, which opens it -> PUT into the other.  Where there is no file to be opened,
 * it is made as if somebody uploaded the object: GET -> upload.h, which puts it. */
#include "media/cdn/object_copy.h"
#include "media/upload.h"

#include <string.h>
#include <unistd.h>

static void begin(struct carry *c, struct media_store *s,
		  void (*done)(struct media_store_call *, int, const struct err *))
{
	memset(&c->call, 0, sizeof c->call);
	memcpy(c->call.name, c->name, MEDIA_NAME);
	c->call.fd = -1;
	c->call.done = done;
	c->call.arg = c;
	c->asked = s;
}

static void release(struct carry *c, bool over)
{
	if (c->fd >= 0)
		close(c->fd);
	if (c->down)
		upload_end(c->down, over);
	c->fd = -1;
	c->down = NULL;
	c->asked = NULL;
	buf_release(&c->rest);
}

static void end(struct carry *c, int status, bool source, const struct err *e)
{
	struct err why = { 0 }; /* `e` may go with whoever has it */

	if (e)
		why = *e;
	release(c, !status);
	c->done(c, status, source, &why);
}

static void on_end(struct media_store_call *call, int status, const struct err *e)
{
	end(call->arg, status, false, e);
}

/* ---- by way of a file ------------------------------------------------------------------ */

static void put_rest(struct carry *c)
{
	size_t n = upload_put(c->down, c->rest.data, c->rest.len);

	memmove(c->rest.data, c->rest.data + n, c->rest.len - n);
	c->rest.len -= n;
}

static void on_room(void *arg)
{
	struct carry *c = arg;

	if (c->rest.len)
		put_rest(c);
	if (c->rest.len)
		return;
	if (c->read)
		upload_finish(c->down);
	else
		c->from->ops->go(c->from, &c->call);
}

static bool on_part(struct media_store_call *call, const void *p, size_t n)
{
	struct carry *c = call->arg;

	buf_put(&c->rest, p, n);
	put_rest(c);
	return !c->rest.len;
}

static void on_read(struct media_store_call *call, int status, const struct err *e)
{
	struct carry *c = call->arg;

	c->asked = NULL;
	if (status) {
		end(c, status, true, e);
		return;
	}
	c->read = true;
	if (!c->rest.len)
		upload_finish(c->down);
}

/* It is open, or all is done. */
static void on_down(void *arg, int status, const struct err *e)
{
	struct carry *c = arg;
	uint64_t at = status ? 0 : upload_at(c->down);

	if (status || c->read) {
		end(c, status, status == ERR_CHECKSUM, e);
	} else if (at == c->size) { /* somebody was here before */
		c->read = true;
		upload_finish(c->down);
	} else {
		begin(c, c->from, on_read);
		c->call.from = at;
		c->call.len = c->size - at;
		c->call.part = on_part;
		c->from->ops->get(c->from, &c->call);
	}
}

static void go_down(struct carry *c)
{
	const struct upload_user user = { .done = on_down, .room = on_room, .arg = c };

	c->asked = NULL;
	c->down = upload_new(c->lanes, c->to, c->name, c->size, c->digest, &user);
	upload_open(c->down);
}

/* ---- the way ----------------------------------------------------------------------------- */

static void on_head(struct media_store_call *call, int status, const struct err *e)
{
	struct carry *c = call->arg;
	struct err wrong = { 0 };

	c->fd = status ? -1 : call->fd;
	if (!status && (call->size != c->size || memcmp(call->digest, c->digest, 32))) {
		status = err_set(&wrong, ERR_DAMAGED, "object %s is another one", c->name);
		e = &wrong;
	}
	if (status) {
		end(c, status, true, e);
		return;
	}
	if (c->fd < 0) {
		go_down(c);
		return;
	}
	begin(c, c->to, on_end);
	c->call.fd = c->fd;
	c->call.len = c->size;
	memcpy(c->call.digest, c->digest, 32);
	c->to->ops->put(c->to, &c->call);
}

void carry_begin(struct carry *c)
{
	begin(c, c->from, on_head);
	c->fd = -1;
	c->call.open = true;
	c->from->ops->head(c->from, &c->call);
}

void carry_remove(struct carry *c)
{
	begin(c, c->to, on_end);
	c->fd = -1;
	c->to->ops->del(c->to, &c->call);
}

void carry_cancel(struct carry *c)
{
	if (c->asked)
		c->asked->ops->cancel(c->asked, &c->call);
	release(c, false);
}
