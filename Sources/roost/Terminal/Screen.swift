import Glibc
import Synchronization

/// Takes over the whole terminal for full-screen output. ``close()`` restores the terminal's previous content and
/// settings.
struct Screen: ~Copyable {
    private let before: termios

    /// Whether a signal has asked the process to end.
    private static let isEnding = Atomic<Bool>(false)

    /// Nil if there is no terminal.
    init?() {
        var settings = termios()
        guard isatty(STDOUT_FILENO) == 1, tcgetattr(STDIN_FILENO, &settings) == 0 else { return nil }
        before = settings
        settings.c_lflag &= ~tcflag_t(ICANON | ECHO)
        // Make reads return immediately, even if no key was pressed.
        withUnsafeMutableBytes(of: &settings.c_cc) { ($0[Int(VMIN)], $0[Int(VTIME)]) = (0, 0) }
        tcsetattr(STDIN_FILENO, TCSANOW, &settings)
        for number in [SIGINT, SIGTERM, SIGHUP] {
            signal(number) { _ in Screen.isEnding.store(true, ordering: .relaxed) }
        }
        writeText("\u{1B}[?1049h\u{1B}[?25l")
    }

    /// Returns the next key press, or nil if there is none. After a termination signal, returns `q`, the key for
    /// "quit".
    func key() -> Character? {
        if Self.isEnding.load(ordering: .relaxed) { return "q" }
        var byte: UInt8 = 0
        return read(STDIN_FILENO, &byte, 1) == 1 ? Character(Unicode.Scalar(byte)) : nil
    }

    /// Replaces the content of the screen. Text that does not fit is cut off.
    func show(_ lines: [String]) {
        var size = winsize()
        let isKnown = ioctl(STDOUT_FILENO, UInt(TIOCGWINSZ), &size) == 0 && size.ws_row > 0 && size.ws_col > 0
        let (rows, columns) = isKnown ? (Int(size.ws_row), Int(size.ws_col)) : (24, 80)
        let shown = lines.prefix(rows).map { String($0.prefix(columns)) + "\u{1B}[K" }
        writeText("\u{1B}[H" + shown.joined(separator: "\r\n") + "\u{1B}[J")
    }

    /// Restores the terminal.
    consuming func close() {
        writeText("\u{1B}[?25h\u{1B}[?1049l")
        var before = before
        tcsetattr(STDIN_FILENO, TCSANOW, &before)
    }
}
