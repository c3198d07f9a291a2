/* Tests formatting and mentions through the public API: markers, drafts, edits, quotes, and the
 * ranges of hostile senders. */
#include "client/api/json.h"
#include "client/content/ranges.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum { ME = RUNTIME_FIXTURE_ACCOUNT, BOB = 0x200 };
#define AT_ME "@0000000000000100"
#define AT_BOB "@0000000000000200"
#define LENGTH(array) (sizeof(array) / sizeof(array)[0])

static struct runtime_fixture f;
static struct quipu_page *page;
static struct buf description;

static int setup(void **state)
{
	(void)state;
	runtime_fixture_init(&f, 1);
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	quipu_free(page);
	page = NULL;
	buf_release(&description);
	runtime_fixture_release(&f);
	return 0;
}

static const struct quipu_message *newest(void)
{
	quipu_free(page);
	assert_int_equal(quipu_get_messages(f.q, &(struct quipu_query){ .limit = 1 }, &page, NULL),
			 0);
	return page->items;
}

/* Returns the text with tags such as <b> and </b> at the edges of its ranges. */
static const char *describe(const char *text, const struct quipu_range *ranges, size_t n)
{
	static const char tags[] = " mbisc";

	buf_clear(&description);
	for (size_t at = 0; at <= strlen(text); at++) {
		for (size_t i = n; i--;)
			if (range_end(&ranges[i]) == at)
				buf_printf(&description, "</%c>", tags[ranges[i].style]);
		for (size_t i = 0; i < n; i++)
			if (ranges[i].start == at)
				buf_printf(&description, "<%c>", tags[ranges[i].style]);
		buf_u8(&description, (uint8_t)text[at]);
	}
	return (const char *)description.data;
}

static const char *describe_newest(void)
{
	const struct quipu_message *m = newest();

	return describe(m->text, m->ranges, m->n_ranges);
}

static const char *send_draft(struct quipu_draft draft)
{
	assert_int_equal(quipu_send(f.q, BOB, &draft, NULL, NULL), 0);
	return describe_newest();
}

static const char *type(const char *text)
{
	return send_draft((struct quipu_draft){ .text = text, .flags = QUIPU_SEND_MARKUP });
}

/* Edits the newest message without a change, and checks the text that its author gets. */
static void assert_edit_round_trips(const char *editable)
{
	char *before = strdup(describe_newest());
	uint64_t id = newest()->id;
	struct quipu_draft *draft;

	assert_int_equal(quipu_get_edit_draft(f.q, id, &draft, NULL), 0);
	if (editable)
		assert_string_equal(describe(draft->text, draft->ranges, draft->n_ranges),
				    editable);
	assert_int_equal(quipu_edit(f.q, id, draft, NULL, NULL), 0);
	assert_string_equal(describe_newest(), before);
	assert_true(newest()->edited);
	quipu_free(draft);
	free(before);
}

static void markers_around_words_become_ranges(void **state)
{
	static const char *const cases[][2] = {
		{ "*a* _b c_ ~d~ `e`", "<b>a</b> <i>b c</i> <s>d</s> <c>e</c>" },
		{ "(*yes*), \"_no!_\".", "(<b>yes</b>), \"<i>no!</i>\"." },
		{ "*_both_* *a _b_ c*", "<b><i>both</i></b> <b>a <i>b</i> c</b>" },
		{ "*жирный* _مائل_ ~취소~", "<b>жирный</b> <i>مائل</i> <s>취소</s>" },
		{ "注意：*明天开会*。", "注意：<b>明天开会</b>。" },
		{ "*¿qué?* *$5* *-3* *ज़रूरी*", "<b>¿qué?</b> <b>$5</b> <b>-3</b> <b>ज़रूरी</b>" },
		{ "❤️*yay*🎉 *🎉*", "❤️<b>yay</b>🎉 <b>🎉</b>" },
		{ "`*a* _b_` *see `x*y` now*", "<c>*a* _b_</c> <b>see <c>x*y</c> now</b>" },
		{ "*`x`* `C:\\`", "<b><c>x</c></b> <c>C:\\</c>" },
		{ "```\nif (*p)\n  `x`;\n```", "<c>if (*p)\n  `x`;</c>" },
		{ "*https://a.org/x_y*", "<b>https://a.org/x_y</b>" },
		{ "\\*a* \\`b` \\\\~c~", "*a* `b` \\~c~" },
		{ "_\\*a*_", "<i>*a*</i>" },
	};

	(void)state;
	for (size_t i = 0; i < LENGTH(cases); i++) {
		assert_string_equal(type(cases[i][0]), cases[i][1]);
		assert_edit_round_trips(cases[i][0]);
	}
	assert_string_equal(type("\\*a\\* \\_b\\\\_"), "*a* _b\\_");
	assert_edit_round_trips(NULL);
}

static void punctuation_arrives_as_written(void **state)
{
	static const char *const texts[] = {
		"好的~明天见~",
		"我到家啦~~你呢~~",
		"3시~5시, 월요일~금요일",
		"文件名是 年度_报告_终稿",
		"файл отчёт_за_май готов",
		"ملف_رقم_واحد",
		"^_^ night ^_^ -_- no -_- >_< T_T ;_; ._. *_* *-* ~_~",
		"(*^o^*) (*o*) (*´ω`*) (*'ω'*) （*・ω・*） (・_・) m(_ _)m ~(^o^)~",
		"¯\\_(ツ)_/¯ _(:з」∠)_",
		"snake_case_name __init__ _private_var MAX_LEN_",
		"2*3*4 = 2 * 3 * 4, a**b**c, ~5 to ~10",
		"f(*args, **kwargs); int *p, *q; /* note */ g(_x_) a[*i*]",
		"https://a.org/_x_/~y~?q=*z* ~/a ~/b /tmp/_x_ *.c *.h",
		"C:\\_dir_\\*.txt \\\\host\\_share \\* a\\_b \\d*",
		"* one\n* two\n*not\nbold* *a \\* b*",
		"`` ``a`` it`s Bob`s ``` ** __ *",
		"_so sad ;_; or *nix dir/* now",
		"*️⃣ or *️⃣",
	};

	(void)state;
	for (size_t i = 0; i < LENGTH(texts); i++) {
		assert_string_equal(type(texts[i]), texts[i]);
		assert_edit_round_trips(texts[i]);
	}
}

static void text_is_verbatim_unless_markup_is_requested(void **state)
{
	(void)state;
	assert_string_equal(send_draft((struct quipu_draft){ .text = "*a* \\_b_ " AT_ME }),
			    "*a* \\_b_ " AT_ME);
	assert_false(newest()->mentions_me);
	assert_edit_round_trips("\\*a* \\\\_b_ " AT_ME);
}

static void markers_beyond_the_limit_stay_in_the_text(void **state)
{
	char text[4 * (QUIPU_RANGES_MAX + 1) + 1] = "";

	(void)state;
	for (size_t at = 0; at + 1 < sizeof text; at += 4)
		memcpy(text + at, "*a* ", 4);
	type(text);
	assert_int_equal(newest()->n_ranges, QUIPU_RANGES_MAX);
	assert_string_equal(newest()->text + 2 * QUIPU_RANGES_MAX, "*a* ");
	assert_edit_round_trips(NULL);
}

static void mention_hides_its_name_and_leaves_the_same_text_alone(void **state)
{
	const struct quipu_range mention = { QUIPU_STYLE_MENTION, 1, 6, BOB };

	(void)state;
	assert_string_equal(send_draft((struct quipu_draft){ .text = "_@B_ob_, hi_ @B_ob_",
							     .ranges = &mention,
							     .n_ranges = 1,
							     .flags = QUIPU_SEND_MARKUP }),
			    "<i><m>" AT_BOB "</m>, hi</i> @B_ob_");
	assert_edit_round_trips("_<m>" AT_BOB "</m>, hi_ @B_ob_");
}

static void edit_keeps_ranges_that_markers_cannot_express(void **state)
{
	const struct quipu_range ranges[] = { { QUIPU_STYLE_BOLD, 2, 3, 0 },
					      { QUIPU_STYLE_BOLD, 1, 2, 0 } };

	(void)state;
	send_draft((struct quipu_draft){ .text = "abcdef *g*", .ranges = ranges, .n_ranges = 2 });
	assert_edit_round_trips("a<b>bcde</b>f *g*");
}

static void any_typed_text_survives_an_edit(void **state)
{
	static const char *const parts[] = { "*", "_", "~",  "`",  "```", "\\", " ",
					     " ", "a", "好", "。", "(",	  ")",	"\n" };
	struct buf text = BUF_INIT;
	uint8_t picks[12];

	(void)state;
	for (unsigned round = 0; round < 500; round++) {
		rand_fill(&f.rand, picks, sizeof picks);
		buf_clear(&text);
		for (size_t i = 0; i < sizeof picks; i++)
			buf_puts(&text, parts[picks[i] % LENGTH(parts)]);
		buf_u8(&text, 0);
		type((const char *)text.data);
		assert_edit_round_trips(NULL);
	}
	buf_release(&text);
}

static void sender_rejects_invalid_ranges(void **state)
{
	static const struct quipu_range bad[][2] = {
		{ { QUIPU_STYLE_BOLD, 0, 1, 0 }, { QUIPU_STYLE_BOLD, 0, 2, 0 } },
		{ { QUIPU_STYLE_BOLD, 0, 1, 0 }, { QUIPU_STYLE_BOLD, 1, UINT32_MAX, 0 } },
		{ { QUIPU_STYLE_BOLD, 0, 1, 0 }, { QUIPU_STYLE_CODE + 1, 0, 1, 0 } },
		{ { QUIPU_STYLE_BOLD, 0, 1, 0 }, { QUIPU_STYLE_MENTION, 0, 1, 1ull << 63 | 7 } },
		{ { QUIPU_STYLE_MENTION, 0, 3, ME }, { QUIPU_STYLE_MENTION, 1, 3, BOB } },
	};

	(void)state;
	for (size_t i = 0; i < LENGTH(bad); i++) {
		const struct quipu_draft draft = { .text = "aéb", .ranges = bad[i], .n_ranges = 2 };

		assert_int_equal(quipu_send(f.q, BOB, &draft, NULL, NULL), QUIPU_ERR_INVALID);
	}
}

static void recipient_ignores_invalid_ranges_and_shows_the_text(void **state)
{
	static const uint8_t ranges[][CONTENT_RANGE_LEN] = {
		{ QUIPU_STYLE_BOLD, 0, 0, 0, 1 },	   /* splits a character */
		{ QUIPU_STYLE_CODE + 1, 0, 0, 0, 2 },	   /* unknown */
		{ QUIPU_STYLE_ITALIC, 0, 0, 0, 2 },	   /* valid */
		{ QUIPU_STYLE_ITALIC, 0, 0, 0, 3 },	   /* overlaps */
		{ QUIPU_STYLE_MENTION, 0, 2, 0, 17 },	   /* not an ID */
		{ QUIPU_STYLE_STRIKETHROUGH, 0, 2, 0, 5 }, /* ends inside the mention */
		{ QUIPU_STYLE_MENTION, 0, 3, 0, 17 },	   /* valid */
		{ QUIPU_STYLE_CODE, 0, 0, 0, 2 },	   /* out of order */
		{ QUIPU_STYLE_MENTION, 0, 20, 0, 17 },	   /* a group */
		{ QUIPU_STYLE_BOLD, 0, 20, 0, 18 },	   /* too long */
		{ QUIPU_STYLE_BOLD, 0xff, 0xff, 0xff, 0xff },
	};
	struct content c = { .kind = CONTENT_TEXT,
			     .conversation = BOB,
			     .text = bytes_text("é " AT_ME "@8000000000000007"),
			     .ranges = bytes_of(ranges, sizeof ranges) };

	(void)state;
	runtime_fixture_deliver(&f, runtime_fixture_record(&f, BOB, BOB), &c);
	assert_string_equal(describe_newest(), "<i>é</i> <m>" AT_ME "</m>@8000000000000007");
	assert_true(newest()->mentions_me);
}

static void quote_and_preview_end_before_a_mention_that_does_not_fit(void **state)
{
	const struct quipu_range ranges[] = { { QUIPU_STYLE_BOLD, 100, 100, 0 },
					      { QUIPU_STYLE_MENTION, 110, 17, BOB },
					      { QUIPU_STYLE_MENTION, 190, 17, BOB } };
	struct quipu_conversation *c;
	const struct quipu_message *m;
	char text[256] = "";
	json_t *json, *last;

	(void)state;
	memset(text, 'x', sizeof text - 1);
	send_draft((struct quipu_draft){ .text = text, .ranges = ranges, .n_ranges = 3 });
	assert_int_equal(quipu_get_conversation(f.q, BOB, &c, NULL), 0);
	json = json_from_conversation(c);
	last = json_object_get(json, "last");
	assert_int_equal(json_string_length(json_object_get(last, "text")), 190);
	assert_int_equal(json_array_size(json_object_get(last, "ranges")), 2);
	json_decref(json);
	quipu_free(c);
	send_draft((struct quipu_draft){ .text = "reply", .reply_to = newest()->id });
	m = newest();
	assert_string_equal(describe(m->target.excerpt, m->target.ranges, m->target.n_ranges) + 100,
			    "<b>xxxxxxxxxx</b>");
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(markers_around_words_become_ranges),
		TEST(punctuation_arrives_as_written),
		TEST(text_is_verbatim_unless_markup_is_requested),
		TEST(markers_beyond_the_limit_stay_in_the_text),
		TEST(mention_hides_its_name_and_leaves_the_same_text_alone),
		TEST(edit_keeps_ranges_that_markers_cannot_express),
		TEST(any_typed_text_survives_an_edit),
		TEST(sender_rejects_invalid_ranges),
		TEST(recipient_ignores_invalid_ranges_and_shows_the_text),
		TEST(quote_and_preview_end_before_a_mention_that_does_not_fit),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
