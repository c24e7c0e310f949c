import Glibc
import Journal
import Model

/// Moves a node's data into a subfolder after the cluster has removed the node. A new node can then start in the same
/// directory.
///
/// Nothing is deleted. All `.roost` files are moved, except the placeholder file that reserves disk space.
///
/// The identity file is moved last. After a crash during the move, the next start therefore still sees that the
/// directory belongs to a removed node, and finishes the move.
enum SetAside {
    /// The name of the subfolder that receives the data of the node with this identity.
    static func folder(of identity: IdentityFile) -> String { "set-aside-\(identity.node)-\(identity.epoch)" }

    /// Moves the files and returns the path of the folder.
    static func perform(in directory: String, _ identity: IdentityFile) throws(StorageError) -> String {
        let destination = "\(directory)/\(folder(of: identity))"
        if mkdir(destination, 0o700) != 0, errno != EEXIST { throw .system("cannot create \(destination)") }
        let names = try DirectoryStorage(path: directory).list().filter {
            $0.hasSuffix(".roost") && $0 != Log.reserveFileName
        }
        // Move the checkpoint after the segments, because the log may refuse to open them without it.
        let last = names.filter { $0.hasPrefix("checkpoint-") } + names.filter { $0 == IdentityFile.fileName }
        for name in names.filter({ !last.contains($0) }) + last {
            guard rename("\(directory)/\(name)", "\(destination)/\(name)") == 0 else {
                throw .system("cannot move \(name)")
            }
        }
        try DirectoryStorage(path: destination).syncDirectory()
        try DirectoryStorage(path: directory).syncDirectory()
        return destination
    }
}
