// This target only defines a variable for jemalloc. SwiftPM needs a header anyway.
extern const char *malloc_conf;
