/* Looks up how a device's timeline treats each kind of message. See kinds.h. */
#include "client/timeline/model/kinds.h"

/* One bit for each kind of message that stores some content. */
enum {
	STORING_KINDS = 0
#define STORED(NAME) (1 << QUIPU_MESSAGE_##NAME)
#define NOT_STORED 0
#define X(num, NAME, class, timeline, required, optional) | (timeline)
#include "client/content/content.tbl"
#undef STORED
#undef NOT_STORED
};

#define X(NAME, name, has_content, ...)                                             \
	static_assert((has_content) == (STORING_KINDS >> QUIPU_MESSAGE_##NAME & 1), \
		      #NAME " must have both has_content and a row in content.tbl, or neither");
#include "client/timeline/model/kinds.tbl"

/* Unlike an array, a switch fails to compile if a kind has no row. */
struct message_kind message_kind(enum quipu_message_kind kind)
{
	switch (kind) {
#define X(NAME, name, has_content, unread, notice, composed, expires, exported, searchable,    \
	  in_groups, effect)                                                                   \
	case QUIPU_MESSAGE_##NAME:                                                             \
		return (struct message_kind){ name,	 has_content,	 unread,   notice,     \
					      composed,	 expires,	 exported, searchable, \
					      in_groups, EFFECT_##effect };
#include "client/timeline/model/kinds.tbl"
	}
	return (struct message_kind){ 0 };
}

bool message_kind_of_content(enum content_kind content, enum quipu_message_kind *kind)
{
	static const struct {
		bool stored;
		enum quipu_message_kind kind;
	} storage[CONTENT_KINDS] = {
#define STORED(NAME) { true, QUIPU_MESSAGE_##NAME }
#define NOT_STORED { false, QUIPU_MESSAGE_UNSUPPORTED }
		[CONTENT_UNKNOWN] = STORED(UNSUPPORTED),
#define X(num, NAME, class, timeline, required, optional) [num] = timeline,
#include "client/content/content.tbl"
	};

	*kind = storage[content].kind;
	return storage[content].stored;
}
