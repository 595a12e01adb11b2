// Makes its first call in a shutdown hook.

import quorumvault.*;

public class LastMoment {
    public static void main(String[] arguments) {
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            try {
                System.out.println(BlockingVault.makePasswordCheck(BackupKey.random(), "correct horse").length);
            } catch (InterruptedException error) {
                throw new IllegalStateException(error);
            }
        }));
    }
}
