/* Pages through a device's stored messages for the commands of the terminal client. */
#include "base/codec/hex.h"
#include "tools/quipu/app/messages.h"
#include "tools/quipu/app/view.h"

#include <string.h>

#define PAGE_MESSAGES 200

static bool read_page(struct app *a, struct messages *it, uint64_t limit)
{
	struct quipu_error e;

	quipu_free(it->page);
	it->page = NULL;
	it->used = 0;
	it->query.limit = limit < PAGE_MESSAGES ? (unsigned)limit : PAGE_MESSAGES;
	if (quipu_get_messages(a->q, &it->query, &it->page, &e))
		it->status = app_report(a, &e);
	return !it->status && it->page && it->page->n;
}

const struct quipu_message *messages_next(struct app *a, struct messages *it)
{
	bool forward = it->query.flags & QUIPU_QUERY_OLDEST;

	if (it->status)
		return NULL;
	if (it->page && it->used == it->page->n) {
		if (it->page->n < it->query.limit)
			return NULL;
		it->query.after = forward ? it->page->newer : 0;
		it->query.before = forward ? 0 : it->page->older;
	}
	if ((!it->page || it->used == it->page->n) && !read_page(a, it, PAGE_MESSAGES))
		return NULL;
	it->used++;
	return &it->page->items[forward ? it->used - 1 : it->page->n - it->used];
}

/* The uploads of a chat end in order, so a message that was uploaded precedes those that wait. */
static bool was_written_after(struct app *a, const struct quipu_message *m,
			      const struct quipu_upload *u)
{
	if (!view_is_local(a, m))
		return m->time_ms > u->message->time_ms;
	return m->id > u->after && (!m->n_attachments || m->forwarded);
}

const struct quipu_message *messages_next_with_uploads(struct app *a, struct messages *it)
{
	const struct quipu_message *m;
	const struct quipu_upload *u;
	struct quipu_error e;

	it->upload = 0;
	if (!it->uploads && quipu_get_uploads(a->q, it->query.conversation, &it->uploads, &e)) {
		it->status = app_report(a, &e);
		return NULL;
	}
	m = messages_next(a, it);
	if (!it->uploads->n ||
	    it->query.flags & (QUIPU_QUERY_INCOMING | QUIPU_QUERY_STARRED | QUIPU_QUERY_PINNED))
		return m;
	u = &it->uploads->items[it->uploads->n - 1];
	if (m && was_written_after(a, m, u))
		return m;
	it->used -= m != NULL;
	it->uploads->n--;
	it->upload = u->id;
	return u->message;
}

int messages_end(struct messages *it)
{
	quipu_free(it->uploads);
	it->uploads = NULL;
	quipu_free(it->page);
	it->page = NULL;
	return it->status;
}

bool messages_id_matches(const struct quipu_message *m, const char *prefix)
{
	char mid[2 * sizeof m->mid + 1];

	return !prefix ||
	       strncmp(hex_encode(mid, m->mid, sizeof m->mid), prefix, strlen(prefix)) == 0;
}

/* Leaves `it` on the page that starts with the count-th newest message, or before the oldest
 * message if there are fewer. */
static void seek_back(struct app *a, struct messages *it, uint64_t count)
{
	while (read_page(a, it, count)) {
		if (it->page->n == count || it->page->n < it->query.limit) {
			if (it->query.before)
				it->query.limit =
					0; /* newer pages follow, even after a short one */
			return;
		}
		count -= it->page->n;
		it->query.before = it->page->older;
	}
	messages_end(it);
	it->query.before = 0;
}

int messages_print(struct app *a, struct quipu_query query, uint64_t count, struct buf *printed)
{
	struct messages it = { .query = query };
	const struct quipu_message *m;

	if (count && !query.since_ms)
		seek_back(a, &it, count);
	it.query.flags |= QUIPU_QUERY_OLDEST;
	for (uint64_t n = 0; (!count || n < count) && !ferror(stdout); n++) {
		m = messages_next(a, &it);
		if (!m)
			break;
		view_message(a, "message", m);
		if (printed)
			buf_put(printed, &m->id, sizeof m->id);
	}
	return messages_end(&it);
}
