#include "client/e2ee/invitation.h"
#include "base/codec/base64.h"
#include "base/cursor.h"
#include "base/codec/utf8.h"
#include "client/e2ee/primitives.h"

#include <string.h>

#define HEAD "quipu:group/"
#define VERSION "1"
#define BYTES "/"

void invitation_put(const struct invitation *i, struct buf *out)
{
	put_be64(buf_extend(out, 8), i->group);
	buf_put(out, i->seed, sizeof i->seed);
	buf_put(out, i->made, sizeof i->made);
	buf_puts(out, i->title);
}

int invitation_get(struct invitation *i, const void *p, size_t n)
{
	struct cursor c = cursor_of(p, n);
	const uint8_t *fixed = cursor_bytes(&c, INVITATION_BYTES);
	size_t title = cursor_left(&c);

	memset(i, 0, sizeof *i);
	if (!fixed || !(get_be64(fixed) >> 63) || title > INVITATION_TITLE_MAX ||
	    !utf8_valid(c.p, title) || memchr(c.p, 0, title))
		return ERR_FORMAT;
	i->group = get_be64(fixed);
	memcpy(i->seed, fixed + 8, sizeof i->seed);
	memcpy(i->made, fixed + 8 + sizeof i->seed, sizeof i->made);
	memcpy(i->title, c.p, title);
	return 0;
}

void invitation_text(const struct invitation *i, struct buf *out)
{
	struct buf b = BUF_INIT;

	invitation_put(i, &b);
	buf_puts(out, HEAD VERSION BYTES);
	base64url_put(out, b.data, b.len);
	prim_wipe_buf(&b);
}

static bool begins(const char *text, size_t n, const char *with)
{
	return n >= strlen(with) && memcmp(text, with, strlen(with)) == 0;
}

static int other_version(const char *text, size_t n)
{
	size_t from = strlen(HEAD), end = from;

	if (!begins(text, n, HEAD))
		return ERR_FORMAT;
	while (end < n && text[end] >= '0' && text[end] <= '9')
		end++;
	return end == from || (end == from + 1 && text[from] == *VERSION) ? ERR_FORMAT :
									    ERR_VERSION;
}

int invitation_read(struct invitation *i, const char *text, size_t n)
{
	static const char known[] = HEAD VERSION BYTES;
	struct buf b = BUF_INIT;
	int rv = ERR_FORMAT;

	memset(i, 0, sizeof *i);
	if (!begins(text, n, known))
		return other_version(text, n);
	if (base64url_get(&b, text + strlen(known), n - strlen(known)))
		rv = invitation_get(i, b.data, b.len);
	prim_wipe_buf(&b);
	return rv;
}
