extension RowVersion {
    /// Encodes the revision, the readers and the former readers.
    package func encode(into writer: inout ByteWriter) {
        writer.varint(revision)
        writer.u8((readers == nil ? 0 : 1) | former.code << 1)
        readers?.encode(into: &writer)
        if case .some(let former) = former { former.encode(into: &writer) }
    }

    /// Decodes what ``encode(into:)`` wrote.
    package static func decode(from reader: inout ByteReader) throws(FormatError) -> RowVersion {
        let revision = try reader.revision()
        let flags = try reader.u8()
        let readers = flags & 1 == 0 ? nil : try RowReaders.decode(from: &reader)
        switch flags >> 1 {
        case 0: return RowVersion(revision: revision, readers: readers, former: .nobody)
        case 1:
            var former = try RowReaders.decode(from: &reader)
            // The two lists are usually equal, and can then share their memory.
            if let readers, readers == former { former = readers }
            return RowVersion(revision: revision, readers: readers, former: .some(former))
        case 2: return RowVersion(revision: revision, readers: readers, former: .everybody)
        default: throw .invalid("row flags")
        }
    }
}

extension FormerReaders {
    fileprivate var code: UInt8 {
        switch self {
        case .nobody: 0
        case .some: 1
        case .everybody: 2
        }
    }
}
