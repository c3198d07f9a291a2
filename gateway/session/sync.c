/* Processes a gateway session's `sync` frames, which read one page of the inbox, forward from
 * `cursor` or backward from `before`. They do not move the session's cursor. */
#include "gateway/messaging/message.h"
#include "gateway/session/output.h"

#define SESSION_PAGE_BYTES (240u << 10) /* maximum page size; clients accept 256 KiB */

/* Stored in router_call.priv. */
struct page {
	struct list link; /* session->pages.list */
	uint64_t id;
	struct inbox_read_request request;
};

static struct page *page_of(struct router_call *c)
{
	return ROUTER_STATE(c, page);
}

static struct router_call *call_of(struct list *l)
{
	struct page *page = container_of(l, struct page, link);

	return (struct router_call *)(void *)((char *)page - offsetof(struct router_call, priv));
}

static void untrack_page(struct ws_session *s, struct router_call *c)
{
	list_remove(&page_of(c)->link);
	s->pages.count--;
}

void session_cancel_syncs(struct ws_session *s)
{
	while (!list_empty(&s->pages.list)) {
		struct router_call *c = call_of(s->pages.list.next);

		untrack_page(s, c);
		router_cancel(s->env->router, c);
	}
}

static void put_page(struct ws_session *s, struct router_call *c, uint64_t id,
		     const struct inbox_read_response *res)
{
	const struct page_options o = { .id = id,
					.format = (enum wire_format)s->format,
					.max_bytes = SESSION_PAGE_BYTES,
					.expiry_ms = clock_expiry_ms(s->env->clock) };
	struct wire w;

	if (sync_build_page(&w, &s->env->scratch, &page_of(c)->request, res, &o))
		session_error(s, P_INTERNAL, id, SESSION_NO_ID, NULL, NULL);
	else
		session_send_frame(s, &w);
}

static void on_page(struct router_call *c, int status, const struct fsm_result *res)
{
	const struct inbox_read_response page = inbox_read_decode(status, res);
	struct ws_session *s = c->arg;
	uint64_t id = page_of(c)->id;

	untrack_page(s, c);
	if (status == ERR_FORMAT) {
		session_error(s, P_INTERNAL, id, SESSION_NO_ID, NULL, NULL);
	} else if (page.status < 0) {
		session_error(s, P_UNAVAILABLE, id, SESSION_NO_ID, NULL, "none");
	} else if (page.status) {
		session_error_status(s, page.status, id, SESSION_NO_ID);
	} else {
		session_inbox_extend(s, page.inbox_end);
		put_page(s, c, id, &page);
	}
	router_free(s->env->router, c);
}

void session_on_sync(struct ws_session *s, const struct wire *w)
{
	uint64_t id = w->u[W_ID];
	struct router_call *c;
	struct inbox_read_request q;
	const char *error = sync_build_query(&q, w, s->account, s->device);

	if (error) {
		session_error(s, P_BAD_REQUEST, id, SESSION_NO_ID, error, NULL);
		return;
	}
	if (s->pages.count >= SESSION_PAGES_MAX) {
		session_error(s, P_TOO_MANY_OPEN, id, SESSION_NO_ID, NULL, NULL);
		return;
	}
	c = router_alloc(s->env->router);
	if (!c) {
		session_error(s, P_BUSY, id, SESSION_NO_ID, NULL, NULL);
		return;
	}
	c->client = s->account;
	c->cb = on_page;
	c->arg = s;
	page_of(c)->request = q;
	page_of(c)->id = id;
	list_append(&s->pages.list, &page_of(c)->link);
	s->pages.count++;
	AZ(router_start(s->env->router, c, inbox_read(&q, NULL)));
}
