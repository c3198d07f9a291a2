/* `quipu-harness search`: checks that the servers hold no plaintext, by searching for fragments
 * of the corpus (tests/harness/correctness/phrases.h).
 *
 * With --paths it scans files and directories, including the decompressed frames of log
 * segments. With --pids it scans the process memory that a core dump would contain. tap.c does
 * the same for network traffic. */
#include "base/alloc.h"
#include "log/segment/frame.h"
#include "log/segment/segment.h"
#include "tests/harness/common/commands.h"
#include "tests/harness/correctness/search.h"
#include "tools/quipu-bench/generator/report.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define CHUNK_BYTES (8u << 20)
#define FOUND_MAX 100000 /* further matches add no information */

int search_begin(struct search *s, const struct harness_options *o, const char *benchmark)
{
	struct err e;

	memset(s, 0, sizeof *s);
	s->o = o;
	report_init(&s->report, &o->common, benchmark);
	if (traffic_from_options(&s->traffic, o, &e))
		return report_fail(&s->report, "%s", e.msg), -1;
	s->phrases = phrases_new(&s->traffic);
	report_u64(&s->report, "messages", s->traffic.n);
	report_u64(&s->report, "phrases", phrases_count(s->phrases));
	s->chunk = xmalloc(CHUNK_BYTES + PHRASE_BYTES_MAX);
	return 0;
}

int search_end(struct search *s)
{
	phrases_free(s->phrases);
	if (s->traffic.messages)
		traffic_release(&s->traffic);
	buf_release(&s->raw);
	free(s->chunk);
	return report_end(&s->report);
}

static bool on_found(void *arg, const struct phrase_match *match)
{
	struct search *s = arg;
	const struct corpus_message *text = &s->traffic.messages[match->text];

	if (s->source_matches < 3)
		report_fail(&s->report, "%s, offset %zu: found message %u %s: %.*s", s->source,
			    s->offset + match->offset, match->text, phrase_forms[match->form],
			    (int)(text->len < 40 ? text->len : 40),
			    (const char *)s->traffic.bytes.data + text->offset);
	s->source_matches++;
	return ++s->found < FOUND_MAX;
}

void search_bytes(struct search *s, const void *p, size_t n)
{
	phrases_find(s->phrases, p, n, on_found, s);
}

/* Searches the range [from, to) of `fd` in overlapping chunks. Returns the bytes read. */
static uint64_t search_range(struct search *s, int fd, uint64_t from, uint64_t to)
{
	uint64_t sum = 0;
	size_t kept = 0;

	while (from < to) {
		size_t want = to - from < CHUNK_BYTES ? (size_t)(to - from) : CHUNK_BYTES;
		ssize_t n = pread(fd, s->chunk + kept, want, (off_t)from);

		if (n <= 0)
			break;
		s->offset = from - kept;
		search_bytes(s, s->chunk, kept + (size_t)n);
		from += (uint64_t)n;
		sum += (uint64_t)n;
		n += (ssize_t)kept;
		kept = n < PHRASE_BYTES_MAX - 1 ? (size_t)n : PHRASE_BYTES_MAX - 1;
		memmove(s->chunk, s->chunk + n - kept, kept);
	}
	return sum;
}

/* ---- Files ------------------------------------------------------------------------------- */

struct file_scan {
	struct search *s;
	uint64_t files, bytes, records, unpacked, found, found_unpacked;
};

/* Counts the records of a segment, and searches its compressed frames. Frames are aligned to
 * 8 bytes. */
static void search_frames(struct file_scan *scan, const uint8_t *p, size_t n)
{
	struct search *s = scan->s;
	uint64_t before = s->found;
	size_t at = SEGMENT_HEADER;
	struct frame f;

	while (at + FRAME_HEADER <= n) {
		if (frame_decode_header(&f, p + at, n - at) || f.length > n - at) {
			at += 8;
			continue;
		}
		if (f.flags & FRAME_LZ4 && frame_unpack(&f, p + at, &s->raw) == 0) {
			s->offset = at;
			search_bytes(s, s->raw.data, s->raw.len);
			scan->unpacked += s->raw.len;
		}
		scan->records += f.count;
		at += f.length;
	}
	scan->found_unpacked += s->found - before;
}

static void search_segment(struct file_scan *scan, int fd, size_t size)
{
	uint8_t *p = xmalloc(size);
	struct segment_header h;
	struct err e;

	if (size > SEGMENT_HEADER && pread(fd, p, size, 0) == (ssize_t)size &&
	    !segment_header_decode(&h, p, &e))
		search_frames(scan, p, size);
	free(p);
}

static void search_file(struct file_scan *scan, const char *path)
{
	size_t len = strlen(path);
	int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
	struct stat st;
	off_t at = 0, end;

	/* The servers are running and may delete files during the scan. */
	if (fd < 0 && errno != ENOENT)
		report_fail(&scan->s->report, "cannot open %s: %s", path, strerror(errno));
	if (fd < 0 || fstat(fd, &st)) {
		if (fd >= 0)
			close(fd);
		return;
	}
	scan->s->source = path;
	scan->s->source_matches = 0;
	while (at < st.st_size && (at = lseek(fd, at, SEEK_DATA)) >= 0) {
		end = lseek(fd, at, SEEK_HOLE);
		scan->bytes += search_range(scan->s, fd, (uint64_t)at, (uint64_t)end);
		at = end;
	}
	if (len > 4 && strcmp(path + len - 4, ".seg") == 0)
		search_segment(scan, fd, (size_t)st.st_size);
	scan->files++;
	close(fd);
}

static void search_tree(struct file_scan *scan, const char *path)
{
	struct dirent *d;
	struct stat st;
	DIR *dir;

	if (lstat(path, &st)) {
		if (errno != ENOENT)
			report_fail(&scan->s->report, "cannot search %s: %s", path,
				    strerror(errno));
		return;
	}
	if (S_ISREG(st.st_mode))
		search_file(scan, path);
	if (!S_ISDIR(st.st_mode) || !(dir = opendir(path)))
		return;
	while ((d = readdir(dir))) {
		char *name;

		if (strcmp(d->d_name, ".") == 0 || strcmp(d->d_name, "..") == 0)
			continue;
		name = xasprintf("%s/%s", path, d->d_name);
		search_tree(scan, name);
		free(name);
	}
	closedir(dir);
}

static void search_files(struct search *s)
{
	char *copy = xstrdup(s->o->paths), *save, *t;
	struct file_scan scan = { .s = s };

	for (t = strtok_r(copy, ",", &save); t; t = strtok_r(NULL, ",", &save)) {
		if (access(t, F_OK))
			report_fail(&s->report, "cannot search %s: %s", t, strerror(errno));
		search_tree(&scan, t);
	}
	free(copy);
	report_u64(&s->report, "files", scan.files);
	report_u64(&s->report, "file_bytes", scan.bytes);
	report_u64(&s->report, "records_in_segments", scan.records);
	report_u64(&s->report, "bytes_unpacked", scan.unpacked);
	report_u64(&s->report, "found_in_files", s->found - scan.found_unpacked);
	report_u64(&s->report, "found_unpacked", scan.found_unpacked);
	s->found = 0;
}

/* ---- Process memory ---------------------------------------------------------------------- */

/* Searches the populated pages of a mapping, most of which is typically untouched. */
static uint64_t search_mapping(struct search *s, int fd, int pagemap, uint64_t from, uint64_t to)
{
	const uint64_t page = (uint64_t)sysconf(_SC_PAGESIZE);
	uint64_t entries[512], begin = 0, sum = 0, at;
	ssize_t n = 0, i = 0;

	for (at = from; at < to; at += page, i++) {
		if (i * 8 >= n) {
			n = pread(pagemap, entries, sizeof entries, (off_t)(at / page * 8));
			i = 0;
			if (n < 8)
				break;
		}
		if (entries[i] >> 62) { /* present, or swapped out */
			begin = begin ? begin : at;
			continue;
		}
		sum += begin ? search_range(s, fd, begin, at) : 0;
		begin = 0;
	}
	return sum + (begin ? search_range(s, fd, begin, at) : 0);
}

/* Searches the anonymous and the private writable mappings of a process. */
static uint64_t search_process(struct search *s, const char *pid)
{
	char *path = xasprintf("/proc/%s/maps", pid), line[512], mode[5];
	uint64_t from, to, inode, sum = 0;
	FILE *maps = fopen(path, "re");
	char *source = xasprintf("memory of process %s", pid);
	int fd, pagemap;

	free(path);
	path = xasprintf("/proc/%s/pagemap", pid);
	pagemap = open(path, O_RDONLY | O_CLOEXEC);
	free(path);
	path = xasprintf("/proc/%s/mem", pid);
	fd = open(path, O_RDONLY | O_CLOEXEC);
	s->source = source;
	s->source_matches = 0;
	while (maps && fd >= 0 && fgets(line, sizeof line, maps)) {
		if (sscanf(line, "%" SCNx64 "-%" SCNx64 " %4s %*s %*s %" SCNu64, &from, &to, mode,
			   &inode) == 4 &&
		    mode[0] == 'r' && (inode == 0 || (mode[1] == 'w' && mode[3] == 'p')))
			sum += search_mapping(s, fd, pagemap, from, to);
	}
	if (!sum)
		report_fail(&s->report, "cannot read the %s: %s", source, strerror(errno));
	if (maps)
		fclose(maps);
	if (fd >= 0)
		close(fd);
	if (pagemap >= 0)
		close(pagemap);
	free(path);
	free(source);
	return sum;
}

static void search_processes(struct search *s)
{
	char *copy = xstrdup(s->o->common.pids), *save, *t;
	uint64_t bytes = 0, n = 0;

	for (t = strtok_r(copy, ",", &save); t; t = strtok_r(NULL, ",", &save), n++)
		bytes += search_process(s, t);
	free(copy);
	report_u64(&s->report, "processes", n);
	report_u64(&s->report, "memory_bytes", bytes);
	report_u64(&s->report, "found_in_memory", s->found);
	s->found = 0;
}

int bench_search(const struct harness_options *o)
{
	struct search s;

	if (search_begin(&s, o, "search") == 0) {
		if (o->paths)
			search_files(&s);
		if (o->common.pids)
			search_processes(&s);
		if (!o->paths && !o->common.pids)
			report_fail(&s.report, "search requires --paths or --pids");
	}
	return search_end(&s);
}
