#ifndef ROOST_ASSETS_H
#define ROOST_ASSETS_H

/// A text file that is built into the program.
struct roost_asset {
    /// The path at which a node serves the file.
    const char *_Nonnull path;
    /// UTF-8, followed by a zero byte.
    const unsigned char *_Nonnull text;
};

/// Returns the file with this index, counted from 0, or NULL after the last one.
const struct roost_asset *_Nullable roost_asset_at(unsigned long index);

#endif
