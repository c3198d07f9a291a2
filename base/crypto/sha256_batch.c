/* SHA-256 (FIPS 180-4) of several inputs at a time: two with the x86 SHA extensions, or else eight
 * with AVX-512. Xeons before Ice Lake have only the latter.
 *
 * Each round depends on the previous one, so a single hash leaves most of the CPU's units idle.
 * OpenSSL has no public interface that interleaves hashes. It still computes those of long inputs,
 * and all hashes on other CPUs. */
#include "base/crypto/sha256_batch.h"

#ifdef __x86_64__
#include "base/codec/big_endian.h"
#include "base/minmax.h"

#include <immintrin.h>
#include <string.h>

#define BLOCK ((size_t)64)
#define PADDING_MIN 9 /* the byte 0x80 and the length */
#define LANES 8
#define INPUT_BLOCKS_MAX 12
/* A single 512-bit instruction, such as GCC would use for copies, lowers the clock rate of these
 * CPUs for milliseconds. */
#ifdef __clang__
#define LANES_TARGET __attribute__((target("avx512vl,tune=skylake-avx512")))
#else
#define LANES_TARGET __attribute__((target("avx512vl,tune=skylake-avx512,prefer-vector-width=256")))
#endif
#define SHA_TARGET __attribute__((target("sha,ssse3")))
#define SHA_INLINE static inline __attribute__((always_inline)) SHA_TARGET

static const uint32_t round_constants[64] = {
	0x428a2f98, 0x71374491, 0xb5c0fbcf, 0xe9b5dba5, 0x3956c25b, 0x59f111f1, 0x923f82a4,
	0xab1c5ed5, 0xd807aa98, 0x12835b01, 0x243185be, 0x550c7dc3, 0x72be5d74, 0x80deb1fe,
	0x9bdc06a7, 0xc19bf174, 0xe49b69c1, 0xefbe4786, 0x0fc19dc6, 0x240ca1cc, 0x2de92c6f,
	0x4a7484aa, 0x5cb0a9dc, 0x76f988da, 0x983e5152, 0xa831c66d, 0xb00327c8, 0xbf597fc7,
	0xc6e00bf3, 0xd5a79147, 0x06ca6351, 0x14292967, 0x27b70a85, 0x2e1b2138, 0x4d2c6dfc,
	0x53380d13, 0x650a7354, 0x766a0abb, 0x81c2c92e, 0x92722c85, 0xa2bfe8a1, 0xa81a664b,
	0xc24b8b70, 0xc76c51a3, 0xd192e819, 0xd6990624, 0xf40e3585, 0x106aa070, 0x19a4c116,
	0x1e376c08, 0x2748774c, 0x34b0bcb5, 0x391c0cb3, 0x4ed8aa4a, 0x5b9cca4f, 0x682e6ff3,
	0x748f82ee, 0x78a5636f, 0x84c87814, 0x8cc70208, 0x90befffa, 0xa4506ceb, 0xbef9a3f7,
	0xc67178f2,
};

/* ---- SHA extensions ---------------------------------------------------------------------- */

/* The working variables a to h, in the order of the SHA256RNDS2 instruction. */
struct state {
	__m128i abef, cdgh;
};

/* Runs rounds 4i to 4i + 3. `w` is a ring with the last 16 words of the message schedule. */
SHA_INLINE void run_four_rounds(struct state *s, __m128i w[4], const uint8_t *block, size_t i)
{
	const __m128i swap_words = _mm_set_epi64x(0x0c0d0e0f08090a0b, 0x0405060700010203);
	__m128i x;

	if (i < 4) {
		x = _mm_shuffle_epi8(_mm_loadu_si128((const void *)(block + 16 * i)), swap_words);
	} else {
		x = _mm_sha256msg1_epu32(w[i % 4], w[(i + 1) % 4]);
		x = _mm_add_epi32(x, _mm_alignr_epi8(w[(i + 3) % 4], w[(i + 2) % 4], 4));
		x = _mm_sha256msg2_epu32(x, w[(i + 3) % 4]);
	}
	w[i % 4] = x;
	x = _mm_add_epi32(x, _mm_loadu_si128((const void *)(round_constants + 4 * i)));
	s->cdgh = _mm_sha256rnds2_epu32(s->cdgh, s->abef, x);
	s->abef = _mm_sha256rnds2_epu32(s->abef, s->cdgh, _mm_shuffle_epi32(x, 0x0e));
}

SHA_INLINE void add_state(struct state *s, struct state other)
{
	s->abef = _mm_add_epi32(s->abef, other.abef);
	s->cdgh = _mm_add_epi32(s->cdgh, other.cdgh);
}

SHA_INLINE void store_hash(uint8_t *out, struct state s)
{
	const __m128i reverse = _mm_set_epi64x(0x0001020304050607, 0x08090a0b0c0d0e0f);

	_mm_storeu_si128((void *)out,
			 _mm_shuffle_epi8(_mm_unpackhi_epi64(s.cdgh, s.abef), reverse));
	_mm_storeu_si128((void *)(out + 16),
			 _mm_shuffle_epi8(_mm_unpacklo_epi64(s.cdgh, s.abef), reverse));
}

/* Hashes inputs i and j, which may be the same. The shorter one repeats its last block, after its
 * hash has been stored, until the longer one ends. */
SHA_TARGET static void hash_pair(const struct sha256_batch *b, unsigned i, unsigned j)
{
	struct state s = { _mm_set_epi32(0x6a09e667, 0xbb67ae85, 0x510e527f, 0x9b05688c),
			   _mm_set_epi32(0x3c6ef372, 0xa54ff53a, 0x1f83d9ab, 0x5be0cd19) };
	struct state t = s;
	const uint8_t *p = b->blocks + b->start[i] * BLOCK, *q = b->blocks + b->start[j] * BLOCK;
	int p_left = b->start[i + 1] - b->start[i], q_left = b->start[j + 1] - b->start[j];

	while (p_left > 0 || q_left > 0) {
		const struct state s_before = s, t_before = t;
		__m128i v[4], w[4];

#pragma GCC unroll 16
		for (size_t k = 0; k < 16; k++) {
			run_four_rounds(&s, v, p, k);
			run_four_rounds(&t, w, q, k);
		}
		add_state(&s, s_before);
		add_state(&t, t_before);
		if (!--p_left)
			store_hash(b->out[i], s);
		if (!--q_left)
			store_hash(b->out[j], t);
		p += p_left > 0 ? BLOCK : 0;
		q += q_left > 0 ? BLOCK : 0;
	}
}

/* ---- AVX-512 ----------------------------------------------------------------------------- */

/* One word of each input. */
typedef uint32_t lane_words __attribute__((vector_size(4 * LANES)));

#define ROTR(x, n) ((x) >> (n) | (x) << (32 - (n)))

/* Processes one block of each input (section 6.2.2). `w` has its words, and is overwritten. */
LANES_TARGET static void compress_lanes(lane_words state[8], lane_words w[restrict 16])
{
	lane_words v[8];

	memcpy(v, state, sizeof v);
#pragma GCC unroll 64
	for (size_t t = 0; t < 64; t++) {
		/* The variables stay in place, and their names rotate. */
		lane_words a = v[-t % 8], b = v[(1 - t) % 8], c = v[(2 - t) % 8],
			   e = v[(4 - t) % 8];
		lane_words f = v[(5 - t) % 8], g = v[(6 - t) % 8], h = v[(7 - t) % 8];
		lane_words x = w[(t + 1) % 16], y = w[(t + 14) % 16];

		if (t >= 16)
			w[t % 16] += (ROTR(x, 7) ^ ROTR(x, 18) ^ x >> 3) + w[(t + 9) % 16] +
				     (ROTR(y, 17) ^ ROTR(y, 19) ^ y >> 10);
		h += (ROTR(e, 6) ^ ROTR(e, 11) ^ ROTR(e, 25)) + ((e & f) ^ (~e & g)) +
		     round_constants[t] + w[t % 16];
		v[(3 - t) % 8] += h;
		v[(7 - t) % 8] = h + (ROTR(a, 2) ^ ROTR(a, 13) ^ ROTR(a, 22)) +
				 ((a & b) ^ (a & c) ^ (b & c));
	}
	for (size_t i = 0; i < 8; i++)
		state[i] += v[i];
}

/* Hashes n inputs, starting with input `first`. */
LANES_TARGET static void hash_lanes(const struct sha256_batch *b, unsigned first, unsigned n)
{
	static const uint32_t initial[8] = { 0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a,
					     0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19 };
	const uint8_t *start = b->start + first;
	lane_words state[8], w[16] = { 0 };
	uint32_t words[16]; /* GCC does not inline get_be32() across LANES_TARGET */

	for (size_t i = 0; i < 8; i++)
		state[i] = (lane_words){ 0 } + initial[i];
	for (unsigned block = 0, left = n; left; block++) {
		/* Gather instructions are slower, because of the microcode against Downfall. */
		for (unsigned i = 0; i < n; i++) {
			if (start[i] + block >= start[i + 1])
				continue;
			memcpy(words, b->blocks + (start[i] + block) * BLOCK, BLOCK);
#pragma GCC unroll 16
			for (size_t t = 0; t < 16; t++)
				w[t][i] = __builtin_bswap32(words[t]);
		}
		compress_lanes(state, w);
		for (unsigned i = 0; i < n; i++) {
			if (start[i] + block + 1 != start[i + 1])
				continue;
			for (size_t k = 0; k < 8; k++)
				words[k] = __builtin_bswap32(state[k][i]);
			memcpy(b->out[first + i], words, SHA256_LEN);
			left--;
		}
	}
}

/* ---- Batches ----------------------------------------------------------------------------- */

/* Returns the number of inputs that this CPU hashes together. */
static unsigned group_size(void)
{
	return __builtin_cpu_supports("sha") ? 2 : __builtin_cpu_supports("avx512vl") ? LANES : 1;
}

void sha256_batch_flush(struct sha256_batch *b)
{
	for (unsigned i = 0; i < b->n; i += group_size()) {
		const uint8_t *end = b->blocks + b->start[i + 1] * BLOCK;

		if (group_size() == 2)
			hash_pair(b, i, i + 1 < b->n ? i + 1 : i);
		else if (i + 1 < b->n)
			hash_lanes(b, i, (unsigned)min_u64(b->n - i, LANES));
		else
			sha256(b->blocks + b->start[i] * BLOCK, get_be64(end - 8) / 8, b->out[i]);
	}
	b->n = 0;
}

void sha256_batch_add(struct sha256_batch *b, const struct hash_part *parts, size_t n,
		      uint8_t out[SHA256_LEN])
{
	size_t len = 0, blocks;
	uint8_t *p, *end;

	for (size_t i = 0; i < n; i++)
		len += parts[i].n;
	blocks = (len + PADDING_MIN + BLOCK - 1) / BLOCK;
	if (blocks > INPUT_BLOCKS_MAX || group_size() == 1) {
		sha256_parts(parts, n, out);
		return;
	}
	/* The first input of a group leaves room for others of the same size. */
	if (b->start[b->n] + (b->n % group_size() ? 1 : group_size()) * blocks >
	    SHA256_BATCH_BLOCKS)
		sha256_batch_flush(b);
	p = b->blocks + b->start[b->n] * BLOCK;
	end = p + blocks * BLOCK;
	/* The zeros of the padding are in the last block, and at most 7 bytes before it. */
	memset(end - BLOCK, 0, BLOCK);
	put_be64(p + len, 1ull << 63);
	put_be64(end - 8, 8 * len);
	for (size_t i = 0; i < n; i++)
		if (parts[i].n)
			p = mempcpy(p, parts[i].p, parts[i].n);
	b->start[b->n + 1] = (uint8_t)(b->start[b->n] + blocks);
	b->out[b->n++] = out;
}

#else

void sha256_batch_flush(struct sha256_batch *b)
{
	(void)b;
}

void sha256_batch_add(struct sha256_batch *b, const struct hash_part *parts, size_t n,
		      uint8_t out[SHA256_LEN])
{
	(void)b;
	sha256_parts(parts, n, out);
}

#endif
