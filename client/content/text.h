/* Unicode text for users: searching, names and terminal width. Implemented with utf8proc. */
#ifndef QUIPU_CLIENT_CONTENT_TEXT_H
#define QUIPU_CLIENT_CONTENT_TEXT_H

#include "base/buf.h"
#include "base/err.h"
#include "client/e2ee/fields.h"

/* Replaces the content of `out` with the form of `text` in which it is compared: NFKC_Casefold
 * (Unicode Standard Annex #44). Invalid bytes become U+FFFD. The result is NUL-terminated, which
 * out->len excludes. */
void text_fold(struct buf *out, struct bytes text);

/* Like text_fold(), but also removes the differences that writers often ignore: the accents of
 * Latin, Greek and Cyrillic letters, the vowel points of Hebrew and Arabic, the nukta of
 * Devanagari, and the variants of a few letters and of the apostrophe. */
void text_fold_for_search(struct buf *out, struct bytes text);

/* Takes the next word from a result of text_fold(), in which a byte up to that of a space separates
 * words. Returns false if there is none. */
bool text_next_word(struct bytes *rest, struct bytes *word);

/* Returns true if `text` contains each word of `needle`, in any order and also as a part of a
 * longer word. Both are results of text_fold(). */
bool text_contains(struct bytes text, struct bytes needle);

/* Replaces the content of `out` with the NUL-terminated canonical form of the name of a contact,
 * profile or group: NFC, without surrounding white space. Returns ERR_INVALID, with the cause, if
 * it is empty, invisible, longer than `max` bytes, not UTF-8, or has control characters, line
 * breaks or bidirectional overrides. */
int text_normalize_name(struct buf *out, struct bytes name, size_t max, struct err *e);

/* Replaces the content of `out` with `text` in NFC, or with a copy if it is not UTF-8. Leaves no
 * other copy in memory, so it suits passphrases. */
void text_compose(struct buf *out, struct bytes text);

/* Returns the length of the longest prefix of at most `max` bytes that ends between two grapheme
 * clusters (Unicode Standard Annex #29). */
size_t text_prefix(struct bytes text, size_t max);

/* What a character means for the boundaries of words. */
enum text_class {
	TEXT_OTHER, /* including marks, symbols and all ASCII punctuation */
	TEXT_SPACE,
	TEXT_LETTER, /* or digit */
	TEXT_EMOJI,
	TEXT_OPENING,	  /* it precedes a word: a bracket, a quotation mark or a currency sign */
	TEXT_PUNCTUATION, /* any other */
	TEXT_IGNORABLE,	  /* invisible, such as a joiner or a direction mark */
};
/* Classifies the first character of a nonempty text, and sets *len to its length in bytes. */
enum text_class text_classify(struct bytes text, size_t *len);

#endif
