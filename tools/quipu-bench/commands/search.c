/* search: do the servers keep anything of what people wrote?  Looks for pieces of the
 * messages (tools/quipu-bench/phrases.h) in
 *
 *	--in     files and folders: as they are, and segments also unpacked, frame by frame
 *	--pids   the memory of processes: what a core dump of them has in it (they make none)
 *
 * tap: the same for all that goes over the wire, until SIGTERM (tap.c). */
#include "tools/quipu-bench/commands/search.h"
#include "base/alloc.h"
#include "log/segment/frame.h"
#include "log/segment/segment.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define PART (8u << 20)
#define FOUND_MAX 100000 /* of one place: the rest says nothing new */

int search_begin(struct search *s, const struct options *o, const char *what)
{
	struct err e;

	memset(s, 0, sizeof *s);
	s->o = o;
	report_init(&s->r, o, what);
	if (traffic_of(&s->t, o, &e))
		return report_fail(&s->r, "%s", e.msg), -1;
	s->f = phrases_new(&s->t);
	report_u64(&s->r, "messages", s->t.n);
	report_u64(&s->r, "phrases", phrases_count(s->f));
	s->part = xmalloc(PART + PHRASE_BYTES_MAX);
	return 0;
}

int search_end(struct search *s)
{
	phrases_free(s->f);
	if (s->t.texts)
		traffic_release(&s->t);
	buf_release(&s->raw);
	free(s->part);
	return report_end(&s->r);
}

static bool on_found(void *arg, const struct phrase_found *x)
{
	struct search *s = arg;
	const struct text *t = &s->t.texts[x->text];

	if (s->said < 3)
		report_fail(&s->r, "%s, at %zu: message %u %s: %.*s", s->where, s->at + x->at,
			    x->text, phrase_forms[x->form], (int)(t->len < 40 ? t->len : 40),
			    (const char *)s->t.bytes.data + t->at);
	s->said++;
	return ++s->found < FOUND_MAX;
}

void search_bytes(struct search *s, const void *p, size_t n)
{
	phrases_find(s->f, p, n, on_found, s);
}

/* What can be read from a descriptor between two places, in parts that overlap. */
static uint64_t read_all(struct search *s, int fd, uint64_t from, uint64_t to)
{
	uint64_t sum = 0;
	size_t kept = 0;

	while (from < to) {
		size_t want = to - from < PART ? (size_t)(to - from) : PART;
		ssize_t n = pread(fd, s->part + kept, want, (off_t)from);

		if (n <= 0)
			break;
		s->at = from - kept;
		search_bytes(s, s->part, kept + (size_t)n);
		from += (uint64_t)n;
		sum += (uint64_t)n;
		n += (ssize_t)kept;
		kept = n < PHRASE_BYTES_MAX - 1 ? (size_t)n : PHRASE_BYTES_MAX - 1;
		memmove(s->part, s->part + n - kept, kept);
	}
	return sum;
}

/* ---- files ---------------------------------------------------------------- */

struct files {
	struct search *s;
	uint64_t files, bytes, unpacked, found, found_unpacked;
};

/* Frames begin at multiples of 8. */
static void unpack(struct files *w, const uint8_t *p, size_t n)
{
	struct search *s = w->s;
	uint64_t before = s->found;
	size_t at = SEGMENT_HEADER;
	struct frame f;

	while (at + FRAME_HEADER <= n) {
		if (frame_header(&f, p + at, n - at) || f.length > n - at) {
			at += 8;
			continue;
		}
		if (f.flags & FRAME_LZ4 && frame_unpack(&f, p + at, &s->raw) == 0) {
			s->at = at;
			search_bytes(s, s->raw.data, s->raw.len);
			w->unpacked += s->raw.len;
		}
		at += f.length;
	}
	w->found_unpacked += s->found - before;
}

static void one_segment(struct files *w, int fd, size_t size)
{
	uint8_t *p = xmalloc(size);
	struct segment_head h;
	struct err e;

	if (size > SEGMENT_HEADER && pread(fd, p, size, 0) == (ssize_t)size &&
	    !segment_head_decode(&h, p, &e))
		unpack(w, p, size);
	free(p);
}

static void one_file(struct files *w, const char *path)
{
	size_t len = strlen(path);
	int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
	struct stat st;
	off_t at = 0, end;

	/* Servers go on meanwhile: what is gone is gone. */
	if (fd < 0 && errno != ENOENT)
		report_fail(&w->s->r, "%s: %s", path, strerror(errno));
	if (fd < 0 || fstat(fd, &st)) {
		if (fd >= 0)
			close(fd);
		return;
	}
	w->s->where = path;
	w->s->said = 0;
	while (at < st.st_size && (at = lseek(fd, at, SEEK_DATA)) >= 0) {
		end = lseek(fd, at, SEEK_HOLE);
		w->bytes += read_all(w->s, fd, (uint64_t)at, (uint64_t)end);
		at = end;
	}
	if (len > 4 && strcmp(path + len - 4, ".seg") == 0)
		one_segment(w, fd, (size_t)st.st_size);
	w->files++;
	close(fd);
}

static void walk(struct files *w, const char *path)
{
	struct dirent *d;
	struct stat st;
	DIR *dir;

	if (lstat(path, &st)) {
		if (errno != ENOENT)
			report_fail(&w->s->r, "%s: %s", path, strerror(errno));
		return;
	}
	if (S_ISREG(st.st_mode))
		one_file(w, path);
	if (!S_ISDIR(st.st_mode) || !(dir = opendir(path)))
		return;
	while ((d = readdir(dir))) {
		char *name;

		if (strcmp(d->d_name, ".") == 0 || strcmp(d->d_name, "..") == 0)
			continue;
		name = xasprintf("%s/%s", path, d->d_name);
		walk(w, name);
		free(name);
	}
	closedir(dir);
}

static void search_files(struct search *s)
{
	char *copy = xstrdup(s->o->in), *save, *t;
	struct files w = { .s = s };

	for (t = strtok_r(copy, ",", &save); t; t = strtok_r(NULL, ",", &save)) {
		if (access(t, F_OK))
			report_fail(&s->r, "%s: %s", t, strerror(errno));
		walk(&w, t);
	}
	free(copy);
	report_u64(&s->r, "files", w.files);
	report_u64(&s->r, "bytes_of_files", w.bytes);
	report_u64(&s->r, "bytes_unpacked", w.unpacked);
	report_u64(&s->r, "found_in_files", s->found - w.found_unpacked);
	report_u64(&s->r, "found_unpacked", w.found_unpacked);
	s->found = 0;
}

/* ---- memory --------------------------------------------------------------- */

/* Of a mapping, the pages that are there: most of it never was. */
static uint64_t read_pages(struct search *s, int fd, int pagemap, uint64_t from, uint64_t to)
{
	const uint64_t page = (uint64_t)sysconf(_SC_PAGESIZE);
	uint64_t there[512], begin = 0, sum = 0, at;
	ssize_t n = 0, i = 0;

	for (at = from; at < to; at += page, i++) {
		if (i * 8 >= n) {
			n = pread(pagemap, there, sizeof there, (off_t)(at / page * 8));
			i = 0;
			if (n < 8)
				break;
		}
		if (there[i] >> 62) { /* present, or swapped out */
			begin = begin ? begin : at;
			continue;
		}
		sum += begin ? read_all(s, fd, begin, at) : 0;
		begin = 0;
	}
	return sum + (begin ? read_all(s, fd, begin, at) : 0);
}

/* As a core dump: what is the process's own, not files that it has mapped. */
static uint64_t one_process(struct search *s, const char *pid)
{
	char *path = xasprintf("/proc/%s/maps", pid), line[512], mode[5];
	uint64_t from, to, inode, sum = 0;
	FILE *maps = fopen(path, "re");
	char *where = xasprintf("memory of process %s", pid);
	int fd, pagemap;

	free(path);
	path = xasprintf("/proc/%s/pagemap", pid);
	pagemap = open(path, O_RDONLY | O_CLOEXEC);
	free(path);
	path = xasprintf("/proc/%s/mem", pid);
	fd = open(path, O_RDONLY | O_CLOEXEC);
	s->where = where;
	s->said = 0;
	while (maps && fd >= 0 && fgets(line, sizeof line, maps)) {
		if (sscanf(line, "%" SCNx64 "-%" SCNx64 " %4s %*s %*s %" SCNu64, &from, &to, mode,
			   &inode) == 4 &&
		    mode[0] == 'r' && (inode == 0 || (mode[1] == 'w' && mode[3] == 'p')))
			sum += read_pages(s, fd, pagemap, from, to);
	}
	if (!sum)
		report_fail(&s->r, "%s cannot be read: %s", where, strerror(errno));
	if (maps)
		fclose(maps);
	if (fd >= 0)
		close(fd);
	if (pagemap >= 0)
		close(pagemap);
	free(path);
	free(where);
	return sum;
}

static void search_processes(struct search *s)
{
	char *copy = xstrdup(s->o->pids), *save, *t;
	uint64_t bytes = 0, n = 0;

	for (t = strtok_r(copy, ",", &save); t; t = strtok_r(NULL, ",", &save), n++)
		bytes += one_process(s, t);
	free(copy);
	report_u64(&s->r, "processes", n);
	report_u64(&s->r, "bytes_of_memory", bytes);
	report_u64(&s->r, "found_in_memory", s->found);
	s->found = 0;
}

int bench_search(const struct options *o)
{
	struct search s;

	if (search_begin(&s, o, "search") == 0) {
		if (o->in)
			search_files(&s);
		if (o->pids)
			search_processes(&s);
		if (!o->in && !o->pids)
			report_fail(&s.r, "where? --in FOLDER,... --pids PID,...");
	}
	return search_end(&s);
}
