/* Formats and parses group invite links. invitation.h describes the format. */
#include "base/codec/base64.h"
#include "base/codec/utf8.h"
#include "base/cursor.h"
#include "base/proto/group_change.h"
#include "client/e2ee/group/invitation.h"
#include "client/e2ee/primitives.h"

#include <string.h>

#define LINK_PREFIX "quipu:group/"
#define VERSION "1"
#define SEPARATOR "/"

void invitation_encode(const struct invitation *i, struct buf *out)
{
	put_be64(buf_extend(out, 8), i->group);
	buf_put(out, i->seed, sizeof i->seed);
	buf_put(out, i->change_hash, sizeof i->change_hash);
	buf_puts(out, i->title);
}

int invitation_decode(struct invitation *i, const void *p, size_t n)
{
	struct cursor c = cursor_of(p, n);
	const uint8_t *fixed = cursor_bytes(&c, INVITATION_BYTES);
	size_t title_len = cursor_left(&c);

	memset(i, 0, sizeof *i);
	if (!fixed || !is_group_id(get_be64(fixed)) || title_len > INVITATION_TITLE_MAX ||
	    !utf8_valid(c.p, title_len) || memchr(c.p, 0, title_len))
		return ERR_FORMAT;
	i->group = get_be64(fixed);
	memcpy(i->seed, fixed + 8, sizeof i->seed);
	memcpy(i->change_hash, fixed + 8 + sizeof i->seed, sizeof i->change_hash);
	memcpy(i->title, c.p, title_len);
	return 0;
}

void invitation_format_link(const struct invitation *i, struct buf *out)
{
	struct buf b = BUF_INIT;

	invitation_encode(i, &b);
	buf_puts(out, LINK_PREFIX VERSION SEPARATOR);
	base64url_put(out, b.data, b.len);
	prim_wipe_buf(&b);
}

static bool starts_with(const char *text, size_t n, const char *prefix)
{
	return n >= strlen(prefix) && memcmp(text, prefix, strlen(prefix)) == 0;
}

/* Returns ERR_VERSION if the text is an invite link of another version, or else ERR_FORMAT. */
static int classify_bad_prefix(const char *text, size_t n)
{
	size_t from = strlen(LINK_PREFIX), end = from;

	if (!starts_with(text, n, LINK_PREFIX))
		return ERR_FORMAT;
	while (end < n && text[end] >= '0' && text[end] <= '9')
		end++;
	return end == from || (end == from + 1 && text[from] == *VERSION) ? ERR_FORMAT :
									    ERR_VERSION;
}

int invitation_parse_link(struct invitation *i, const char *text, size_t n)
{
	static const char prefix[] = LINK_PREFIX VERSION SEPARATOR;
	struct buf b = BUF_INIT;
	int rv = ERR_FORMAT;

	memset(i, 0, sizeof *i);
	if (!starts_with(text, n, prefix))
		return classify_bad_prefix(text, n);
	if (base64url_get(&b, text + strlen(prefix), n - strlen(prefix)))
		rv = invitation_decode(i, b.data, b.len);
	prim_wipe_buf(&b);
	return rv;
}
