// jemalloc reads these options before `main` runs, so Swift code cannot set them. See Decisions/Allocator.md.
//
// One block in use keeps its whole slab in memory. So blocks of up to 1,280 bytes get slabs of one page, instead of up
// to seven. Larger blocks would leave too much of a single page unused.
const char *malloc_conf = "slab_sizes:1-1280:1";
